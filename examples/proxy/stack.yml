x-hardened: &hardened
  userns_mode: private
  user: "101:101"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: ["/tmp:size=64m,mode=1777"]

x-nginx: &nginx
  image: nginx:alpine
  x-skep:
    identity: {signal: HUP} # nginx reloads after each renewal of its certificate
  healthcheck:
    test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:8080/"]
    interval: 10s
    start_interval: 1s
  deploy:
    replicas: 2
    update_config: {order: start-first, failure_action: rollback}
    placement: {constraints: [node.role==worker]}
    resources:
      limits: {memory: 128M, pids: 100}

services:
  proxy:
    <<: [*hardened, *nginx]
    ports: ["443:8443"]
    networks: [front, back]
    configs: [{source: proxy, target: /etc/nginx/nginx.conf}]
    secrets: [{source: tls, uid: "101", mode: 0400}]

  app:
    <<: [*hardened, *nginx]
    networks: [back]
    configs: [{source: app, target: /etc/nginx/nginx.conf}]

networks:
  front: {}
  back: {internal: true} # no route to the outside

configs:
  proxy: {file: ./proxy.conf}
  app: {file: ./app.conf}

secrets:
  tls: {name: edge_tls, external: true} # certificate and key in one secret, so that they rotate together
