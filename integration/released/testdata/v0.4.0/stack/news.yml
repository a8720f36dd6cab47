services:
  web:
    image: alpine:latest
    command: sleep 1d
    init: true
    configs: [front, back]
    secrets: [password, cert]
    deploy:
      placement: {constraints: [node.hostname == dev04]}
      update_config: {monitor: 100ms}
  digest:
    image: alpine:latest
    command: "true"
    x-skep: {schedule: "${DISTANT:-@yearly}", run-on-deploy: true}
configs:
  front: {file: "./${FRONT:-page.html}"}
  back: {file: "./${FRONT:-page.html}"}
secrets:
  password: {name: news_password, external: true, x-skep: {generated: true}}
  cert: {name: news_cert, external: true, x-skep: {supplied: true}}
