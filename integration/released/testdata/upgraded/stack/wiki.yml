services:
  web:
    image: alpine:latest
    command: sh -c 'echo pages >/pages/index; exec sleep 1d'
    volumes: ["pages:/pages", "/scratch"]
    stop_grace_period: 1s
    deploy:
      placement: {constraints: [node.hostname == dev02]}
volumes:
  pages: {}
