# PostgreSQL with Patroni, etcd and HAProxy on three hosts. The files expect the stack name "pg".
x-common: &common
  image: ${IMAGE:?set IMAGE to the image that you have built from the Dockerfile}
  userns_mode: private
  user: "999:999" # postgres
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: ["/tmp:size=16m,mode=1777"]

x-members: &members
  replicas: 3
  placement: {max_replicas_per_node: 1}

services:
  # etcd holds the lock that says which member is the primary.
  etcd:
    <<: *common
    hostname: "etcd{{.Task.Slot}}"
    command: [bash, /etc/watch-disk.sh, sh, /etc/etcd.sh]
    init: true # watch-disk.sh cannot kill process 1
    environment:
      ETCDCTL_ENDPOINTS: https://etcd1:2379,https://etcd2:2379,https://etcd3:2379
      ETCDCTL_CACERT: /run/identity/ca.crt
      ETCDCTL_CERT: /run/identity/tls.crt
      ETCDCTL_KEY: /run/identity/tls.key
    configs:
      - {source: etcd, target: /etc/etcd.sh}
      - {source: watch-disk, target: /etc/watch-disk.sh}
    networks: [members]
    volumes: ["etcd:/data"]
    healthcheck: {interval: 5s, timeout: 5s, start_interval: 1s, start_period: 10m}
    x-skep:
      identity: true # etcd reads the certificate for each connection
      health-http: 2381/health # passes while the member is part of a quorum
      health-action: withdraw
      min-available: 2
    deploy: *members

  # Patroni runs PostgreSQL, and promotes a standby when the lock expires.
  db:
    <<: *common
    hostname: "db{{.Task.Slot}}"
    command: [bash, /etc/watch-disk.sh, patroni, /etc/patroni.yml]
    init: true
    environment:
      PATRONICTL_CONFIG_FILE: /etc/patroni.yml
      PGSERVICEFILE: /etc/pg_service.conf
    configs:
      - {source: patroni, target: /etc/patroni.yml}
      - {source: ready, target: /etc/ready.sh}
      - {source: service, target: /etc/pg_service.conf}
      - {source: watch-disk, target: /etc/watch-disk.sh}
    networks:
      members: {aliases: [postgres]} # clients verify this name in the certificate
    volumes: ["db:/data"]
    healthcheck:
      test: [CMD, sh, /etc/ready.sh]
      interval: 5s
      timeout: 10s
      start_interval: 2s
      start_period: 1h # the longest time that a new member needs to copy the database
    stop_grace_period: 2m
    shm_size: 256m # for parallel queries
    depends_on: {etcd: {condition: service_healthy}}
    x-skep:
      identity: {signal: HUP} # Patroni and PostgreSQL reload after each renewal
      health-action: withdraw
      min-available: 2
    deploy: *members

  # HAProxy passes each connection to the primary. TLS ends at PostgreSQL.
  proxy:
    <<: *common
    command: [haproxy, -f, /etc/haproxy.cfg]
    configs: [{source: haproxy, target: /etc/haproxy.cfg}]
    networks:
      members: {}
      clients: {aliases: [postgres]}
    healthcheck: {interval: 5s, timeout: 5s, retries: 12, start_interval: 1s, start_period: 1m} # outlasts a failover
    depends_on: {db: {condition: service_healthy}}
    x-skep:
      identity: true # for ca.crt
      health-http: 8404/ # passes while the proxy reaches a primary
      health-action: withdraw
    deploy: {mode: global}

networks:
  members: {internal: true} # do not attach other services
  clients: {internal: true}

volumes:
  etcd: {name: "pg_etcd-{{.Task.Slot}}"}
  db: {name: "pg_db-{{.Task.Slot}}"}

configs:
  etcd: {file: ./etcd.sh}
  patroni: {file: ./patroni.yml, template_driver: golang}
  ready: {file: ./ready.sh}
  service: {file: ./pg_service.conf}
  watch-disk: {file: ./watch-disk.sh}
  haproxy: {file: ./haproxy.cfg}
