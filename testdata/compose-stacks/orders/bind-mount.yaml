# What `scripts/disaster.sh --bind-mount` adds to backed-up.yaml: the uploads are in a folder of the host.
services:
  web:
    volumes:
      - type: bind
        source: ./uploads
        target: /uploads
        x-mesita:
          backup:
            to: s3://backups/orders
            s3_endpoint: ${S3_ENDPOINT:-https://s3.example}
            schedule: "30 3 * * *"
            pause: true

volumes:
  uploads: !reset null
