x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-application: &application
  <<: *hardened
  image: ${IMAGE:?set it to the image to deploy}
  user: "65532:65532"
  secrets: [password]
  environment:
    PGHOST: db
    PGUSER: postgres # the superuser; give a real application a role of its own
    PGPASSWORD: '{{secret "password"}}'
    PGSSLMODE: disable # the swarm encrypts the traffic between hosts

services:
  migrate:
    <<: *application
    command: [migrate]
    depends_on: {db: {condition: service_healthy}}
    deploy: {mode: replicated-job, restart_policy: {condition: none}}

  web:
    <<: *application
    networks: [front, default]
    depends_on: {migrate: {condition: service_completed_successfully}}
    healthcheck: {interval: 10s, start_interval: 1s}
    x-skep:
      health-http: 8080/ # needs no database, whose failure would otherwise stop all replicas
      canary: 1
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback}
      rollback_config: {order: start-first}
      resources:
        limits: {memory: 128M}
        reservations: {memory: 32M}

  db:
    <<: *hardened
    image: postgres:17-trixie # another release of Debian can sort text differently, which breaks indexes
    # End the session of a client that is silent for 20 s, also during a statement. On a dead host, it would otherwise keep
    # its locks for two hours.
    command: postgres -c tcp_keepalives_idle=10 -c tcp_keepalives_interval=2 -c tcp_user_timeout=20s -c client_connection_check_interval=1s
    user: "999:999" # postgres
    secrets: [{source: password, uid: "999", mode: 0400}]
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    volumes: ["data:/var/lib/postgresql/data"]
    tmpfs: ["/tmp:size=64m,mode=1777", "/var/run/postgresql:size=1m,mode=1777"]
    healthcheck:
      # While the image creates the database, the server answers only on its socket.
      test: [CMD, pg_isready, -h, 127.0.0.1]
      start_interval: 1s
      start_period: 10m # for the recovery after a power failure
    stop_grace_period: 1m
    deploy:
      resources:
        limits: {memory: 1G}
        reservations: {memory: 256M}

networks:
  front: {external: true}
  default: {internal: true} # no route to the outside

volumes:
  data:

secrets:
  password: {name: shop_password, external: true, x-skep: {generated: true}}
