services:
  web:
    image: ${IMAGE}
    command: sh -c 'echo web has started; exec httpd -f -h /bin'
    ports: ["8000:80"]
    stop_grace_period: 0s
  db:
    image: ${IMAGE}
    command: sh -c 'echo db has started; exec httpd -f -h /data'
    volumes: [data:/data]
    stop_grace_period: 0s
    healthcheck: {test: "netstat -ltn | grep -q :80", interval: 100ms, retries: 600}
volumes:
  data:
