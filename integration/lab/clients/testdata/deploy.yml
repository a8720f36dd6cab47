# Creates a swarm with an object of each kind. The variable release changes some of them.
- hosts: all
  gather_facts: false
  collections: [community.docker]
  tasks:
    - name: swarm
      docker_swarm: {state: present, task_history_retention_limit: "{{ release | int + 2 }}"}
      register: swarm
    - name: worker
      docker_swarm:
        docker_host: "{{ worker }}"
        state: join
        join_token: "{{ swarm.swarm_facts.JoinTokens.Worker }}"
        remote_addrs: ["m1:2377"]
    - name: ready
      docker_node_info: {name: w1}
      register: w1
      until: w1.nodes and w1.nodes[0].Status.State == "ready"
      delay: 1
      retries: 30
    - name: node
      docker_node: {hostname: w1, availability: active, labels: {release: "{{ release }}"}}
    - name: front
      docker_network: {name: front, driver: overlay, attachable: true, driver_options: {encrypted: ""}, labels: {tier: front}}
    - name: back
      docker_network: {name: back, driver: overlay, internal: true, ipam_config: [{subnet: 10.77.0.0/24}]}
    - name: volume
      docker_volume: {name: data, labels: {backup: daily}}
    - name: secret
      docker_secret: {name: key, data: "honey{{ release }}", rolling_versions: true}
      register: key
      tags: [web]
    - name: config
      docker_config: {name: page, data: "page{{ release }}", rolling_versions: true}
      register: page
      tags: [web]
    - name: plain
      docker_swarm_service: {name: plain, image: alpine, command: sleep 1d, init: true}
    - name: web
      tags: [web]
      docker_swarm_service:
        name: web
        image: alpine:latest
        command: sh
        args: [-c, "cat /run/secrets/key /page; echo; exec sleep 1d"]
        replicas: 2
        env: {RELEASE: "{{ release }}"}
        labels: {team: shop}
        container_labels: {tier: front}
        hostname: "{% raw %}web-{{.Task.Slot}}{% endraw %}"
        hosts: {db.example: 192.0.2.7}
        dns_search: [example.org]
        user: root
        working_dir: /srv
        init: true
        read_only: true
        cap_add: [NET_ADMIN]
        cap_drop: [MKNOD]
        stop_signal: SIGTERM
        stop_grace_period: 10s
        networks: [front, {name: back, aliases: [www]}]
        endpoint_mode: vip
        publish: [{published_port: 8080, target_port: 80}, {published_port: 5353, target_port: 53, protocol: udp, mode: ingress}]
        mounts:
          - {type: volume, source: data, target: /data}
          - {type: bind, source: /etc/hostname, target: /node, readonly: true}
          - {type: tmpfs, target: /cache, tmpfs_size: 1M}
        secrets: [{secret_name: "{{ key.secret_name }}", filename: key, mode: 0400}]
        configs: [{config_name: "{{ page.config_name }}", filename: page}]
        healthcheck: {test: [CMD, "true"], interval: 1s, timeout: 5s, retries: 10}
        limits: {cpus: 0.5, memory: 64M}
        reservations: {cpus: 0.01, memory: 8M}
        placement: {constraints: [node.hostname == m1], preferences: [{spread: node.labels.release}], replicas_max_per_node: 4}
        logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
        restart_config: {condition: any, delay: 5s, max_attempts: 0, window: 0s}
        update_config: {parallelism: 2, delay: 1s, failure_action: rollback, monitor: 1s, max_failure_ratio: 0.5, order: start-first}
        rollback_config: {parallelism: 1, failure_action: pause, monitor: 5s, order: stop-first}
    - name: agent
      docker_swarm_service:
        name: agent
        image: alpine
        resolve_image: true
        command: sleep 1d
        init: true
        mode: global
        publish: [{published_port: 9100, target_port: 9100, mode: host}]
    - name: stack
      docker_stack:
        name: shop
        compose:
          - version: "3.8"
            services:
              app: {image: alpine, command: sleep 1d, init: true, environment: {RELEASE: "{{ release }}"}, deploy: {update_config: {monitor: 1s}}}
