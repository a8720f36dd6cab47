package spec

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/internal/lazy"
)

// CreateFlags returns the flags of "service create" that describe the service.
func CreateFlags() []cli.Flag {
	return slices.Concat(commonFlags(), []cli.Flag{
		text("name", "call the service `NAME` (default: a random name)"),
		&cli.StringFlag{Name: "mode", Value: "replicated", Usage: "replicated, global, replicated-job or global-job; the tasks of a job run to completion"},
		&cli.BoolFlag{Name: "exclusive", Usage: "run at most one container of each replica at any moment, whatever fails; it stops while its node or most managers are unreachable"},
		list("env", "set the environment variable `KEY=VALUE`", "e"),
		list("env-file", "read environment variables from `FILE`, one KEY=VALUE per line"),
		list("label", "add the label `KEY=VALUE` to the service", "l"),
		list("container-label", "add the label `KEY=VALUE` to the containers"),
		list("constraint", "use only nodes that meet `RULE`, such as node.labels.zone==a"),
		list("placement-pref", "spread tasks evenly over the values of a node label: `spread=LABEL`"),
		list("mount", "add a mount to the containers: `type=TYPE,source=S,target=T[,readonly]`"),
		list("secret", "make a secret a file in the containers, /run/secrets/NAME: `NAME`, or source=NAME,target=FILE,uid=ID,gid=ID,mode=0444"),
		list("config", "make a config a file in the containers, /NAME: `NAME`, or source=NAME,target=FILE,uid=ID,gid=ID,mode=0444"),
		list("network", "connect the containers to `NETWORK`: its name, or name=NAME,alias=OTHER for another name of the service in it; with host, they use the network of their host; without the flag, they reach only the outside, or what \"ctl swarm update --default-network\" has set"),
		list("publish", "publish a port of the containers on every node: `PUBLISHED:TARGET[/udp]`; with published=PORT,target=PORT,mode=host only on the nodes of the tasks; each further from=RANGE admits some clients, and refuses all others", "p"),
		list("group", "run the container's process with the additional `GROUP`"),
		list("host", "add `NAME:ADDRESS` to the container's /etc/hosts"),
		list("dns", "use the name server at `ADDRESS` instead of those of the host; names of the container's networks resolve too"),
		list("dns-search", "search for names in `DOMAIN` instead of the host's search domains (.: in none)"),
		list("dns-option", "set `OPTION`, such as ndots:2, in the container's /etc/resolv.conf instead of the host's options"),
		list("sysctl", "set the kernel parameter `KEY=VALUE` in the container"),
		list("ulimit", "set the resource limit `NAME=SOFT[:HARD]` for the container's processes"),
		list("device", "give the containers a device that their node offers: `PATH[:PATH[:rwm]]`, or the name of a CDI device, such as nvidia.com/gpu=all"),
		list("generic-resource", "reserve an amount of a resource that operators define for their nodes: `KIND=NUMBER`"),
		list("identity-token", "keep a token of the service in /run/identity/tokens/NAME: `name=NAME,audience=AUDIENCE`"),
	}, unsupportedFlags())
}

// UpdateFlags returns the flags of "service update" that describe the change.
func UpdateFlags() []cli.Flag {
	flags := slices.Concat(withoutDefaults(commonFlags()), []cli.Flag{
		text("image", "run `IMAGE`"),
		text("args", "pass the arguments in `ARGS`, one quoted string, to the image's entrypoint"),
		&cli.BoolFlag{Name: "force", Usage: "replace every task even if nothing changed; run a job again"},
		&cli.BoolFlag{Name: "rollback", Usage: "go back to the previous release"},
		&cli.BoolFlag{Name: "registry-auth-rm", Usage: "remove the registry credentials that the service has stored"},
		text("defaults", "apply the `latest` version's values to container settings that the service does not define"),
	})
	for _, pair := range []struct{ name, add, rm string }{
		{"env", "add or change the environment variable `KEY=VALUE`", "remove the environment variable `KEY`"},
		{"label", "add or change the label `KEY=VALUE`", "remove the label `KEY`"},
		{"container-label", "add or change the container label `KEY=VALUE`", "remove the container label `KEY`"},
		{"constraint", "add the constraint `RULE`", "remove the constraint `RULE`"},
		{"placement-pref", "add the placement preference `spread=LABEL`", "remove the placement preference `spread=LABEL`"},
		{"mount", "add or change the mount `type=TYPE,source=S,target=T`", "remove the mount at `TARGET`"},
		{"secret", "add the secret `NAME`, or source=NAME,target=FILE,uid=ID,gid=ID,mode=0444", "remove the secret `NAME`"},
		{"config", "add the config `NAME`, or source=NAME,target=FILE,uid=ID,gid=ID,mode=0444", "remove the config `NAME`"},
		{"network", "connect the containers to `NETWORK`: its name, or name=NAME,alias=OTHER", "disconnect the containers from `NETWORK`"},
		{"publish", "publish a port of the containers: `PUBLISHED:TARGET[/udp]` or published=PORT,target=PORT,mode=host,from=RANGE; from replaces the clients of the port, and from=all admits all again", "no longer publish port `TARGET[/udp]` of the containers"},
		{"group", "add the group `GROUP`", "remove the group `GROUP`"},
		{"host", "add the /etc/hosts entry `NAME:ADDRESS`", "remove the /etc/hosts entry `NAME[:ADDRESS]`"},
		{"dns", "add the name server at `ADDRESS`", "remove the name server at `ADDRESS`"},
		{"dns-search", "add the search domain `DOMAIN`", "remove the search domain `DOMAIN`"},
		{"dns-option", "add the /etc/resolv.conf option `OPTION`", "remove the /etc/resolv.conf option `OPTION`"},
		{"sysctl", "add or change the kernel parameter `KEY=VALUE`", "remove the kernel parameter `KEY`"},
		{"ulimit", "add or change the resource limit `NAME=SOFT[:HARD]`", "remove the resource limit `NAME`"},
		{"device", "add or change the device `PATH[:PATH[:rwm]]`, or a CDI device", "remove the device `PATH` of the node, or a CDI device"},
		{"generic-resource", "add or change the reservation `KIND=NUMBER`", "remove the reservation of `KIND`"},
		{"identity-token", "add or change the token `name=NAME,audience=AUDIENCE` in /run/identity/tokens", "remove the token `NAME`"},
	} {
		flags = append(flags, list(pair.name+"-add", pair.add), list(pair.name+"-rm", pair.rm))
	}
	return append(flags, unsupportedFlags()...)
}

// defaultText matches the default value in a flag's usage text.
var defaultText = lazy.Regexp(` \(default: [^)]*\)|; default: [^)]*`)

// withoutDefaults removes the defaults from the usage texts, because an update leaves
// unset fields unchanged.
func withoutDefaults(flags []cli.Flag) []cli.Flag {
	for _, f := range flags {
		// Every command builds these flags, and the expression is slow on the many texts without a default.
		if t, ok := f.(*cli.StringFlag); ok && strings.Contains(t.Usage, "default:") {
			t.Usage = defaultText().ReplaceAllString(t.Usage, "")
		}
	}
	return flags
}

func commonFlags() []cli.Flag {
	flags := []cli.Flag{
		text("replicas", "run `NUMBER` tasks; a job runs tasks until so many have completed (default: 1)"),
		text("min-available", "keep `NUMBER` tasks available during updates, drains and moves; must be less than the replicas (0: even the last task may stop; default: keep the last one)"),
		text("replicas-max-per-node", "run at most `NUMBER` tasks on each node (0: no limit)"),
		text("user", "run the container's process as `NAME|UID[:GROUP]`", "u"),
		text("endpoint-mode", "vip or dnsrr: the name of the service resolves to its virtual address, or to the addresses of its tasks (default: vip)"),
		text("workdir", "start the container's process in `DIR`", "w"),
		text("hostname", "set the container's host name to `NAME`"),
		text("entrypoint", "run `COMMAND` instead of the image's entrypoint"),
		text("stop-signal", "stop the container with `SIGNAL`"),
		text("stop-grace-period", "kill the container `TIME` after the stop signal (default: 10s)"),
		text("oom-score-adj", "adjust the OOM killer's score by `NUMBER`, from -1000 to 1000"),
		text("limit-cpu", "limit each task to `NUMBER` CPUs"),
		text("limit-memory", "limit each task to `SIZE` of memory"),
		text("limit-pids", "limit each task to `NUMBER` processes (0: no limit)"),
		text("memory-swap", "let each task use `SIZE` of swap space in addition to --limit-memory (-1: no limit; default: none)"),
		text("memory-swappiness", "set how readily the kernel swaps the task's memory to `NUMBER`, from 0 to 100 (-1: as on the host); only for nodes with cgroup v1"),
		text("reserve-cpu", "reserve `NUMBER` CPUs on the node for each task"),
		text("reserve-memory", "reserve `SIZE` of memory on the node for each task"),
		text("restart-condition", "none, on-failure or any (default: any)"),
		text("restart-delay", "wait `TIME` before a restart (default: 5s)"),
		text("restart-max-delay", "double the delay with each restart, up to `TIME`, until a task has run for 5 minutes (0: the delay is constant)"),
		text("restart-max-attempts", "restart at most `NUMBER` times (0: no limit)"),
		text("restart-window", "count only the restarts of the last `TIME`"),
		text("log-driver", "local (also called json-file), journald or none: store the output of the containers in files on their nodes, also in the journal of systemd, or discard it (default: local)"),
		list("log-opt", "set `KEY=VALUE` of the log driver: max-size=SIZE for each file, max-file=NUMBER for each task, tag=TEXT, labels=NAME,NAME"),
		list("cap-add", "add the Linux `CAPABILITY`, or ALL; with RESET, an update removes those that were added"),
		list("cap-drop", "drop the Linux `CAPABILITY`, or ALL; with RESET, an update gives back those that were dropped"),
		&cli.BoolFlag{Name: "read-only", Usage: "make the root file system read-only"},
		&cli.BoolFlag{Name: "no-new-privileges", Usage: "let no program gain privileges from setuid, setgid or file capabilities, as sudo does"},
		text("userns", "the user namespace, a `MODE`: with private, each container has user ids of its own, and its root is an unprivileged user on the node; with host, it is root on the node (default: that of the swarm, or private in a team)"),
		text("csi-node", "run the node plugin of the CSI driver `NAME`; the containers get all rights on their hosts"),
		text("csi-controller", "run the controller plugin of the CSI driver `NAME`"),
		&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "give the container a terminal"},
		&cli.BoolFlag{Name: "init", Usage: "run an init process in the container, which forwards signals to the command and removes ended processes without a parent"},
		&cli.BoolFlag{Name: "no-resolve-image", Usage: "store the image as typed, without the digest that its tag has now"},
		&cli.BoolFlag{Name: "with-registry-auth", Usage: "send the credentials for the image's registry from the Docker configuration"},
	}
	return slices.Concat(flags, jobFlags(), healthFlags(), identityFlags(), policyFlags("update", "pause, continue or rollback", "monitored"), policyFlags("rollback", "pause or continue", "running"))
}

func policyFlags(prefix, actions, wait string) []cli.Flag {
	return []cli.Flag{
		text(prefix+"-parallelism", "change `NUMBER` tasks at once (0: all; default: 1)"),
		text(prefix+"-delay", "wait `TIME` between two steps (default: 0s)"),
		text(prefix+"-failure-action", actions+" (default: pause)"),
		text(prefix+"-monitor", "monitor each new task for failure for `TIME` (default: 5s)"),
		text(prefix+"-max-failure-ratio", "tolerate failed tasks up to `RATIO`, from 0 to 1 (default: 0)"),
		text(prefix+"-order", "stop-first or start-first (default: stop-first)"),
		text(prefix+"-wait", "running or monitored: the state that new tasks must reach before the next step (default: "+wait+")"),
		&cli.BoolFlag{Name: prefix + "-prepare", Usage: "under stop-first, stop a task only when its successor has a node and its image; a new service does so unless the flag is false"},
	}
}

func text(name, usage string, aliases ...string) cli.Flag {
	return &cli.StringFlag{Name: name, Aliases: aliases, Usage: usage}
}

func list(name, usage string, aliases ...string) cli.Flag {
	return &cli.StringSliceFlag{Name: name, Aliases: aliases, Usage: usage, KeepSpace: true}
}
