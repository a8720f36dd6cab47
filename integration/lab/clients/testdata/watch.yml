# Reads the swarm after the second release of deploy.yml.
- hosts: all
  gather_facts: false
  collections: [community.docker]
  tasks:
    - docker_swarm_info: {nodes: true, services: true, tasks: true}
      register: swarm
      failed_when: swarm.nodes | length != 2 or swarm.services | length != 4 or swarm.tasks | length < 6
    - docker_swarm_service_info: {name: web}
      register: web
      failed_when: web.service.PreviousSpec.TaskTemplate.ContainerSpec.Env != ["RELEASE=1"]
    - docker_stack_task_info: {name: shop}
      register: shop
      failed_when: shop.results | selectattr("DesiredState", "eq", "Running") | length != 1
    - docker_host_info:
        containers: true
        containers_filters: {label: tier=front, health: healthy}
        images: true
        networks: true
        volumes: true
        disk_usage: true
      register: host
      failed_when: host.containers | length != 2 or host.volumes | length != 1
    - docker_container_info: {name: "{{ host.containers[0].Id }}"}
      register: first
      failed_when: first.container.State.Health.Status != "healthy"
    - name: exec
      docker_container_exec: {container: "{{ host.containers[0].Id }}", command: cat /run/secrets/key /page}
      register: files
      failed_when: files.stdout != "honey2page2"
