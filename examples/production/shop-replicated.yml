# shop.yml without its own database. The application uses the stack "pg" of examples/postgresql-ha instead.
x-application: &application
  image: ${IMAGE:?set it to the image to deploy}
  user: "65532:65532"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Each service logs in with its certificate, as the role that has the name of the service.
x-database: &database
  PGHOST: postgres
  PGDATABASE: shop
  PGSSLMODE: verify-full
  PGSSLROOTCERT: /run/identity/ca.crt
  PGSSLCERT: /run/identity/tls.crt
  PGSSLKEY: /run/identity/tls.key
  PGUSER: "{{.Service.Name}}"

services:
  migrate:
    <<: *application
    command: [migrate]
    environment: *database
    networks: [pg_clients]
    x-skep: {identity: true}
    deploy: {mode: replicated-job, restart_policy: {condition: none}}

  web:
    <<: *application
    environment: *database
    networks: [front, pg_clients]
    depends_on: {migrate: {condition: service_completed_successfully}}
    healthcheck: {interval: 10s, start_interval: 1s}
    x-skep:
      identity: true # the driver reads the certificate for each connection
      health-http: 8080/ # needs no database, whose failure would otherwise stop all replicas
      canary: 1
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback}
      rollback_config: {order: start-first}
      resources:
        limits: {memory: 128M}
        reservations: {memory: 32M}

networks:
  front: {external: true}
  pg_clients: {external: true}
