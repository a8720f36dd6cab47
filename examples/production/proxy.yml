services:
  traefik:
    image: traefik:v3
    command:
      - --entrypoints.http.address=:80
      - --entrypoints.https.address=:443
      - --entrypoints.ping.address=:8080
      - --ping.manualrouting
      - --providers.file.filename=/routes.yml
      - --global.checknewversion=false
    ports: ["80:80", "443:443"]
    networks: [front]
    sysctls: {net.ipv4.tcp_tw_reuse: 1} # each request takes a port, which would otherwise stay blocked for a minute
    configs: [{source: routes, target: /routes.yml}]
    secrets: [cert]
    healthcheck: {interval: 10s, start_interval: 1s}
    x-skep: {health-http: 8080/ping}
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback}
      rollback_config: {order: start-first}
      resources:
        reservations: {memory: 64M}

  renew:
    image: goacme/lego:v4.9.1
    entrypoint: [sh, -e, /renew.sh]
    networks: [front]
    configs: [{source: renew, target: /renew.sh}]
    volumes: ["acme:/acme"]
    depends_on: {traefik: {condition: service_healthy}} # Let's Encrypt reaches the job through the proxy
    x-skep:
      schedule: "23 4 * * *"
      schedule-deadline: 1h
      run-on-deploy: true
      identity: {login: true}
    deploy:
      mode: replicated-job
      restart_policy: {condition: none}
      placement: {constraints: [node.role==manager]} # the volume has the private keys

networks:
  front: {name: front}

configs:
  routes: {file: routes.yml}
  renew: {file: renew.sh}

volumes:
  acme:
    driver_opts: {pin: "false"} # a cache: on another host, the job orders a new certificate

secrets:
  cert: {external: true, x-skep: {supplied: true}} # the job "renew" replaces its data
