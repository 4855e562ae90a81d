# A shop with six bugs. FIX names the ones that are fixed, or is `all`.
x-service: &service
  image: busybox
  init: true
  environment: {FIX: "${FIX:-}"}
  volumes: [".:/shop:ro"]
  healthcheck: {test: "netstat -ltn | grep -q :8000", interval: 2s}

services:
  web:
    <<: *service
    command: /shop/web/start.sh
    ports: ["8000:8000"]
    depends_on:
      stock: {condition: service_healthy}

  stock:
    <<: *service
    command: sh -c 'mkdir -p /www && cd /www && echo 3 > count && echo 4.50 > price && exec httpd -f -p 8000'

  orders:
    <<: *service
    command: httpd -f -p 8000 -h /shop/orders
    volumes: [".:/shop:ro", "orders:/data"]

  worker:
    <<: *service
    command: /shop/worker.sh
    restart: on-failure
    healthcheck: {test: "true", interval: 2s}
    depends_on:
      orders: {condition: service_healthy}

volumes:
  orders:
