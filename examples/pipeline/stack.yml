services:
  web:
    image: ${IMAGE:?set it to the image to deploy}
    userns_mode: private
    user: "101:101"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    tmpfs: ["/tmp:size=64m,mode=1777"]
    ports: ["30080:8080"] # a team may publish 30000 to 32767
    configs: [{source: web, target: /etc/nginx/nginx.conf}]
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:8080/"]
      interval: 10s
      start_interval: 1s
    deploy:
      replicas: 2
      # An old task serves until its successor is healthy.
      update_config: {order: start-first, failure_action: rollback}
      resources:
        limits: {memory: 128M, pids: 100}

configs:
  web: {file: ./web.conf}
