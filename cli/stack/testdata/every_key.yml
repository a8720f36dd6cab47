# Together, these services give a value other than zero to each field that a stack file can set. See keyless.go.
services:
  web:
    image: nginx:1
    entrypoint: [/init]
    command: [serve]
    environment: {MODE: live}
    working_dir: /srv
    user: "1000"
    group_add: ["1001"]
    hostname: web
    labels: {tier: front}
    stop_signal: SIGINT
    stop_grace_period: 20s
    read_only: true
    cap_add: [NET_ADMIN]
    cap_drop: [CHOWN]
    tty: true
    init: true
    sysctls: {net.core.somaxconn: 1024}
    ulimits:
      nofile: {soft: 1024, hard: 2048}
    oom_score_adj: 100
    extra_hosts: ["db=192.0.2.1"]
    dns: [192.0.2.53]
    dns_search: [example.com]
    dns_opt: ["ndots:2"]
    devices: ["/dev/fuse:/dev/other:rw"]
    security_opt: [no-new-privileges]
    memswap_limit: 256m
    mem_swappiness: 10
    healthcheck: {test: [CMD, /check], interval: 10s, timeout: 2s, retries: 2, start_period: 30s, start_interval: 1s}
    logging:
      options: {max-size: 1m, max-file: "2"}
    ports:
      - {published: 8080, target: 80, x-skep: {from: [192.168.7.0/24]}}
      - {published: 5353, target: 53, protocol: udp, mode: host, host_ip: 127.0.0.1}
    volumes:
      - {type: bind, source: /srv, target: /srv, read_only: true, bind: {propagation: rslave, recursive: disabled}}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 1m, mode: 0o770}}
      - {type: volume, source: data, target: /data, volume: {nocopy: true, subpath: web}}
    secrets:
      - {source: key, uid: "1000", gid: "1000", mode: 0o440}
    configs:
      - {source: page, uid: "1000", gid: "1000", mode: 0o440}
    x-skep:
      identity: {uid: 1000, gid: 1000, mode: "0440", signal: SIGHUP, expiry: 2h, tokens: {vault: vault.example.com}}
      min-available: 1
    deploy:
      replicas: 2
      update_config: &policy
        {parallelism: 2, delay: 1s, failure_action: continue, monitor: 10s, max_failure_ratio: 0.5, order: stop-first}
      rollback_config: *policy
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 3, window: 1m}
      placement:
        constraints: [node.role==worker]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 1
      resources:
        limits: {cpus: "1", memory: 128m, pids: 100}
        reservations:
          cpus: "0.5"
          memory: 64m
          generic_resources: [{discrete_resource_spec: {kind: gpu, value: 1}}]
  monitor:
    image: monitor:1
    userns_mode: private
    logging:
      driver: journald
      options: {tag: monitor, labels: tier}
    x-skep:
      identity: {command: /reload, login: true}
      health-http: 9100/metrics
      health-allow-loopback: true
      health-action: withdraw
      no-health-helper: true
    deploy: {mode: global, endpoint_mode: dnsrr}
  db:
    image: db:1
    x-skep: {exclusive: true, min-available: 0}
    volumes:
      - {type: cluster, source: disk, target: /data}
  disks:
    image: driver:1
    x-skep: {csi-node: disks.example.com, csi-controller: disks.example.com}
    deploy: {mode: global}
  migrate:
    image: migrate:1
    x-skep: {max-concurrent: 1}
    deploy: {mode: replicated-job, replicas: 2}
  clean:
    image: clean:1
    x-skep: {schedule: "0 3 * * *", schedule-timezone: Europe/Berlin, schedule-overlap: queue, schedule-deadline: 4h, schedule-keep: 3}
    deploy: {mode: global-job}
volumes:
  data: {driver: local, driver_opts: {type: tmpfs, device: tmpfs}}
  disk: {external: true}
secrets:
  key: {external: true}
configs:
  page: {external: true}
