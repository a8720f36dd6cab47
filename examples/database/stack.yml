x-hardened: &hardened
  userns_mode: private
  user: "999:999" # postgres
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-client: &client
  PGHOST: orders_db
  PGSSLMODE: verify-full
  PGSSLCERT: /run/identity/tls.crt
  PGSSLKEY: /run/identity/tls.key
  PGSSLROOTCERT: /run/identity/ca.crt

services:
  db:
    <<: *hardened
    image: postgres:17
    command:
      - postgres
      - --hba_file=/etc/pg_hba.conf
      - --ident_file=/etc/pg_ident.conf
      - --ssl=on
      - --ssl_min_protocol_version=TLSv1.3
      - --ssl_cert_file=/run/identity/tls.crt
      - --ssl_key_file=/run/identity/tls.key
      - --ssl_ca_file=/run/identity/ca.crt
    x-skep:
      identity: {signal: HUP} # the server reloads after each renewal of its certificate
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [{source: password, uid: "999", mode: 0400}]
    configs:
      - {source: hba, target: /etc/pg_hba.conf}
      - {source: ident, target: /etc/pg_ident.conf}
    volumes: ["data:/var/lib/postgresql/data"]
    tmpfs: ["/tmp:size=64m,mode=1777", "/var/run/postgresql:size=1m,mode=1777"]
    healthcheck:
      # While the image creates the database, the server answers only on its socket.
      test: [CMD, pg_isready, -h, 127.0.0.1]
      start_interval: 1s
      start_period: 10m # for the recovery after a power failure
    stop_grace_period: 1m
    deploy:
      placement: {constraints: [node.role==worker]}
      resources:
        limits: {memory: 1G, pids: 500}

  setup:
    <<: *hardened
    image: postgres:17
    command: [psql, --set=ON_ERROR_STOP=1, --file=/etc/setup.sql]
    x-skep: {identity: true}
    environment: {<<: *client, PGUSER: postgres}
    configs: [{source: setup, target: /etc/setup.sql}]
    depends_on: {db: {condition: service_healthy}}
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure, max_attempts: 3}
      placement: {constraints: [node.role==worker]}
      resources:
        limits: {memory: 128M, pids: 100}

  app:
    <<: *hardened
    image: postgres:17 # replace image and command with your application
    command: [sleep, 3650d]
    init: true
    x-skep: {identity: true}
    environment: {<<: *client, PGUSER: app, PGDATABASE: orders}
    depends_on: {setup: {condition: service_completed_successfully}}
    deploy:
      placement: {constraints: [node.role==worker]}
      resources:
        limits: {memory: 128M, pids: 100}

networks:
  default: {internal: true} # no route to the outside

volumes:
  data:

configs:
  hba: {file: ./pg_hba.conf}
  ident: {file: ./pg_ident.conf}
  setup: {file: ./setup.sql}

secrets:
  password: {name: orders_password, external: true}
