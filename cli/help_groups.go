package cli

import "github.com/skep-project/skep/cli/man"

// commandGroups divides the commands in the help of ctl by topic. The common commands come first.
var commandGroups = []man.Group{
	{Title: "Common commands", Names: []string{"service", "stack", "node", "swarm", "explain", "info"}},
	{Title: "Commands for networks, data and images", Names: []string{"network", "volume", "secret", "config", "image"}},
	{Title: "Commands for running tasks", Names: []string{"exec", "cp", "port-forward", "stats", "top"}},
	{Title: "Commands for monitoring and troubleshooting", Names: []string{"ui", "events", "metrics", "audit", "support"}},
	{Title: "Commands for users and remote access", Names: []string{"context", "login", "logout", "user", "team", "role", "issuer"}},
	{Title: "Commands for hosts", Names: []string{"machine", "host", "install", "uninstall", "daemon", "container", "lab"}},
	{Title: "Commands for ctl itself", Names: []string{"version", "completion", "man"}},
}

// serviceFlagGroups divides the flags of "service create" and "service update" by topic. The common flags come first.
// Each of the two commands shows the flags that it has, such as --env or --env-add.
var serviceFlagGroups = []man.Group{
	{Title: "Common options", Names: []string{
		"name", "image", "replicas", "mode", "publish", "publish-add", "publish-rm", "network", "network-add", "network-rm",
		"env", "env-add", "env-rm", "env-file", "mount", "mount-add", "mount-rm", "secret", "secret-add", "secret-rm", "config",
		"config-add", "config-rm", "label", "label-add", "label-rm", "force", "rollback",
	}},
	{Title: "Options for placement", Names: []string{
		"constraint", "constraint-add", "constraint-rm", "placement-pref", "placement-pref-add", "placement-pref-rm", "replicas-max-per-node",
		"exclusive",
	}},
	{Title: "Options for CPU, memory and devices", Names: []string{
		"limit-cpu", "limit-memory", "limit-pids", "reserve-cpu", "reserve-memory", "memory-swap", "memory-swappiness", "oom-score-adj",
		"ulimit", "ulimit-add", "ulimit-rm", "device", "device-add", "device-rm", "generic-resource", "generic-resource-add",
		"generic-resource-rm",
	}},
	{Title: "Options for the container", Names: []string{
		"entrypoint", "args", "workdir", "init", "tty", "stop-signal", "stop-grace-period", "container-label", "container-label-add",
		"container-label-rm", "sysctl", "sysctl-add", "sysctl-rm", "defaults",
	}},
	{Title: "Options for the image registry", Names: []string{"with-registry-auth", "registry-auth-rm", "no-resolve-image"}},
	{Title: "Options for health checks", Names: []string{
		"health-cmd", "health-http", "health-tcp", "health-interval", "health-timeout", "health-retries", "health-start-period",
		"health-start-interval", "health-action", "health-allow-loopback", "no-health-helper", "no-healthcheck",
	}},
	{Title: "Options for restarts", Names: []string{"restart-condition", "restart-delay", "restart-max-delay", "restart-max-attempts", "restart-window"}},
	{Title: "Options for rolling updates", Names: []string{
		"canary", "min-available", "update-parallelism", "update-delay", "update-order", "update-wait", "update-prepare", "update-monitor", "update-max-failure-ratio",
		"update-failure-action",
	}},
	{Title: "Options for rollbacks", Names: []string{
		"rollback-parallelism", "rollback-delay", "rollback-order", "rollback-wait", "rollback-prepare", "rollback-monitor",
		"rollback-max-failure-ratio", "rollback-failure-action",
	}},
	{Title: "Options for security", Names: []string{"user", "group", "group-add", "group-rm", "userns", "read-only", "no-new-privileges", "cap-add", "cap-drop"}},
	{Title: "Options for host names and DNS", Names: []string{
		"hostname", "endpoint-mode", "host", "host-add", "host-rm", "dns", "dns-add", "dns-rm", "dns-search", "dns-search-add",
		"dns-search-rm", "dns-option", "dns-option-add", "dns-option-rm",
	}},
	{Title: "Options for logs", Names: []string{"log-driver", "log-opt"}},
	{Title: "Options for jobs", Names: []string{"max-concurrent", "schedule", "schedule-timezone", "schedule-overlap", "schedule-deadline", "schedule-keep"}},
	{Title: "Options for the identity of the service", Names: []string{"identity", "identity-opt", "identity-cmd", "identity-token", "identity-token-add", "identity-token-rm"}},
	{Title: "Options for storage drivers", Names: []string{"csi-node", "csi-controller"}},
	{Title: "Options for waiting and output", Names: []string{"detach", "quiet", "timeout", "help"}},
}
