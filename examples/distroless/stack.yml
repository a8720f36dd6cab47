services:
  api:
    image: ${IMAGE:?set it to the image to deploy}
    userns_mode: private
    user: "65532:65532"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    ports: ["30081:8080"]
    secrets: [token]
    environment:
      API_TOKEN: '{{secret "token"}}' # the node fills it in, and keeps it off its disk
    healthcheck: {interval: 10s, start_interval: 1s}
    x-skep:
      health-http: 8080/healthz # the node sends the request, so the image needs no curl
      canary: 1 # a new version waits on one replica for its promotion
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback}
      resources:
        limits: {memory: 128M, pids: 100}
        reservations: {memory: 16M}

secrets:
  token: {name: pay_token, external: true}
