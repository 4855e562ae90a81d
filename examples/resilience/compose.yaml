# A shop whose page shows how many items are in stock. It asks another service for that.
services:
  web:
    image: busybox
    command: httpd -f -vv -p 8000 -h /www
    volumes:
      - ./web:/www:ro
    ports:
      - "8000:8000"
    depends_on:
      stock: {condition: service_healthy}
    healthcheck: &listens
      test: netstat -ltn | grep -q :8000
      interval: 1s

  stock:
    image: busybox
    command: sh -c 'mkdir -p /www && echo 3 > /www/index.html && exec httpd -f -vv -p 8000 -h /www'
    healthcheck: *listens
