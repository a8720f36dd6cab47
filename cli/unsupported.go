package cli

import (
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
)

// elsewhere lists commands of Docker and their counterparts, by the command under which Docker has them. They
// work with single containers or images, while Skep runs services.
var elsewhere = map[string]map[string]string{
	"": {
		"attach": followLogs, "build": buildImages, "builder": buildImages, "buildx": buildImages, "commit": buildImages, "compose": `"ctl stack deploy -c FILE STACK" runs a compose file`,
		"create": createService, "diff": openShell, "history": listImages, "images": listImages, "import": buildImages, "inspect": `"ctl service inspect", "ctl node inspect" and others show details`,
		"kill": stopTasks, "load": `"ctl image load FILE" stores images on the nodes`, "logs": followLogs, "pause": stopTasks, "port": `"ctl service ls" shows the published ports`,
		"ps": listTasks, "pull": pullImages, "push": buildImages, "rename": `services keep their names: create another one with "ctl service create"`, "restart": restartTasks,
		"rm": `"ctl service rm SERVICE" removes a service with its containers`, "rmi": pruneImages, "run": createService, "save": buildImages, "search": "search on the website of the registry",
		"start": startTasks, "stop": stopTasks, "system": `"ctl info" shows this node, and "ctl image prune" and "ctl volume prune" free space`, "tag": buildImages, "unpause": startTasks,
		"update": `"ctl service update" changes a service`, "wait": `"ctl service create" waits by itself until the tasks run`,
	},
	"container": {
		"create": createService, "exec": openShell, "inspect": `"ctl service inspect SERVICE" shows details`, "kill": stopTasks, "logs": followLogs, "ls": listTasks, "restart": restartTasks,
		"rm": `"ctl service rm SERVICE" removes a service with its containers`, "run": createService, "start": startTasks, "stop": stopTasks,
	},
	"image":   {"build": buildImages, "pull": pullImages, "push": buildImages, "rm": pruneImages, "tag": buildImages},
	"node":    {"drain": `"ctl node update --availability drain NODE" does`},
	"service": {"exec": openShell, "restart": restartTasks, "start": startTasks, "stop": stopTasks, "stats": `"ctl stats SERVICE" shows them`, "top": `"ctl top TASK" shows them`},
}

// The hints of several commands.
const (
	buildImages   = "build images with docker or another tool, and push them to a registry that the nodes reach"
	createService = `"ctl service create IMAGE" runs containers`
	followLogs    = `"ctl service logs --follow SERVICE" shows the output`
	listImages    = `"ctl image ls" lists the images of this host`
	listTasks     = `"ctl node ps" lists the tasks of this node, and "ctl service ps SERVICE" those of a service`
	openShell     = `"ctl exec -it SERVICE sh" opens a shell in a running task`
	pruneImages   = `"ctl image prune" removes the images that no task needs`
	pullImages    = "nodes pull the images of their tasks by themselves"
	restartTasks  = `"ctl service update --force SERVICE" replaces the tasks`
	startTasks    = `"ctl service scale SERVICE=1" starts a task`
	stopTasks     = `"ctl service scale SERVICE=0" stops the tasks, and keeps the service`
)

// addUnsupported adds the commands of Docker that Skep does not have, as hidden ones that return an error with
// the counterpart.
func addUnsupported(app *cli.App) {
	app.Commands = append(app.Commands, elsewhereCommands("")...)
	for _, c := range app.Commands {
		c.Subcommands = append(c.Subcommands, elsewhereCommands(c.Name)...)
		if c.Name == "network" {
			const hint = `"ctl service update --network-add" connects a service`
			c.Subcommands = append(c.Subcommands, unsupportedCommand("connect", "containers without a service", hint),
				unsupportedCommand("disconnect", "containers without a service", hint))
		}
	}
}

// elsewhereCommands returns the commands of Docker under parent for which Skep has others.
func elsewhereCommands(parent string) (commands []*cli.Command) {
	for _, name := range slices.Sorted(maps.Keys(elsewhere[parent])) {
		commands = append(commands, &cli.Command{
			Name: name, Hidden: true, SkipFlagParsing: true, ArgsUsage: "...",
			Action: func(*cli.Context) error {
				return iostreams.WithHint(iostreams.UsageError("there is no command %q", strings.TrimSpace(parent+" "+name)), elsewhere[parent][name])
			},
		})
	}
	return commands
}

// unsupportedCommand returns a command that accepts any arguments and returns an error.
func unsupportedCommand(name, what, hint string) *cli.Command {
	return &cli.Command{
		Name: name, Hidden: true, SkipFlagParsing: true, ArgsUsage: "...",
		Action: func(c *cli.Context) error {
			return iostreams.WithHint(iostreams.UsageError("%s: %s are not supported by this version", iostreams.CommandPath(c.Command.HelpName), what), hint)
		},
	}
}
