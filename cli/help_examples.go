package cli

import "github.com/skep-project/skep/cli/man"

// guides adds groups and examples to --help, the manual pages and the command reference. The compiler
// initializes the table, so it adds nothing to the start of ctl. A test runs each example against a fake swarm.
var guides = []man.Guide{
	{Command: "", CommandGroups: commandGroups},
	{Command: "service create", FlagGroups: serviceFlagGroups, Examples: []man.Example{
		{
			Purpose: "Run three replicas of nginx, and publish their port 80 as port 8080 of every node.",
			Line:    "ctl service create --name web --replicas 3 --publish 8080:80 nginx:1.27",
		},
		{
			Purpose: "Run a database with a secret, and keep it on the node that has its volume.",
			Line:    "ctl service create --name db --secret db-password --env POSTGRES_PASSWORD_FILE=/run/secrets/db-password --mount type=volume,source=db,target=/var/lib/postgresql/data postgres:17",
		},
		{
			Purpose: "Spread the replicas over zones, and limit the memory of each replica.",
			Line:    "ctl service create --name api --replicas 4 --placement-pref spread=node.labels.zone --limit-memory 512M example/api:1",
		},
		{Purpose: "Run one task on every node. Flags must come before the image.", Line: "ctl service create --name agent --mode global example/agent:1"},
	}},
	{Command: "service update", FlagGroups: serviceFlagGroups, Examples: []man.Example{
		{Purpose: "Roll out a new image.", Line: "ctl service update --image nginx:1.28 web"},
		{Purpose: "Set one environment variable and remove another.", Line: "ctl service update --env-add LOG_LEVEL=debug --env-rm TRACE web"},
		{Purpose: "Restart all tasks with a rolling update.", Line: "ctl service update --force web"},
	}},
	{Command: "service ls", Examples: []man.Example{
		{Purpose: "List all services.", Line: "ctl service ls"},
		{Purpose: "Print the services as JSON, for a script.", Line: "ctl service ls --format json"},
	}},
	{Command: "service ps", Examples: []man.Example{
		{Purpose: "Show the state and the node of each task of web.", Line: "ctl service ps web"},
		{Purpose: "Show the complete errors of the tasks that have failed.", Line: "ctl service ps --no-trunc --filter state=failed web"},
	}},
	{Command: "service logs", Examples: []man.Example{
		{Purpose: "Show the last 20 lines of each task, then follow the output.", Line: "ctl service logs --follow --tail 20 web"},
		{Purpose: "Show what the first replica wrote in the last 10 minutes.", Line: "ctl service logs --since 10m --timestamps web.1"},
	}},
	{Command: "service inspect", Examples: []man.Example{
		{Purpose: "Show the settings of web in a readable form.", Line: "ctl service inspect --pretty web"},
		{Purpose: "Print only the image.", Line: "ctl service inspect --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}' web"},
	}},
	{Command: "service scale", Examples: []man.Example{
		{Purpose: "Run five replicas of web.", Line: "ctl service scale web=5"},
		{Purpose: "Stop all tasks of web, but keep the service.", Line: "ctl service scale web=0"},
	}},
	{Command: "service rollback", Examples: []man.Example{
		{Purpose: "Undo the last update of web.", Line: "ctl service rollback web"},
	}},
	{Command: "service rm", Examples: []man.Example{
		{Purpose: "Remove web and stop its tasks. Named volumes keep their data.", Line: "ctl service rm web"},
	}},
	{Command: "stack rollback", Examples: []man.Example{
		{Purpose: "Return the stack shop to its last successful deployment with other settings.", Line: "ctl stack rollback shop"},
	}},
	{Command: "stack deploy", Examples: []man.Example{
		{Purpose: "Create the stack shop from a file, or update the stack.", Line: "ctl stack deploy --compose-file stack.yml shop"},
		{
			Purpose: "Merge two files, and remove the services that neither file contains.",
			Line:    "ctl stack deploy -c stack.yml -c production.yml --prune shop",
		},
	}},
	{Command: "node ls", Examples: []man.Example{
		{Purpose: "List all nodes.", Line: "ctl node ls"},
		{Purpose: "List only the managers.", Line: "ctl node ls --filter role=manager"},
	}},
	{Command: "node update", Examples: []man.Example{
		{Purpose: "Move the tasks off a node before maintenance.", Line: "ctl node update --availability drain dev02"},
		{Purpose: "Let the node run new tasks again.", Line: "ctl node update --availability active dev02"},
		{Purpose: "Add a label for constraints and placement preferences.", Line: "ctl node update --label-add zone=a dev02"},
	}},
	{Command: "node rm", Examples: []man.Example{
		{Purpose: "Remove a worker that is down or has left the swarm.", Line: "ctl node rm dev10"},
	}},
	{Command: "swarm init", Examples: []man.Example{
		{Purpose: "Create a swarm on this host.", Line: "ctl swarm init"},
		{Purpose: "Choose the address that other nodes connect to, if this host has several.", Line: "ctl swarm init --advertise-addr 192.0.2.1"},
	}},
	{Command: "swarm join", Examples: []man.Example{
		{
			Purpose: "Join through the manager at 192.0.2.1, with a token that you have saved in a file.",
			Line:    "ctl swarm join --token-file token.txt 192.0.2.1:2377",
		},
	}},
	{Command: "swarm token create", Examples: []man.Example{
		{Purpose: "Print a join command for one worker. The token expires after one hour.", Line: "ctl swarm token create --role worker"},
		{Purpose: "Let two managers join within the next 30 minutes.", Line: "ctl swarm token create --role manager --uses 2 --ttl 30m"},
	}},
	{Command: "swarm update", Examples: []man.Example{
		{Purpose: "Let nodes join only with tokens from \"ctl swarm token create\".", Line: "ctl swarm update --default-join-tokens off"},
		{Purpose: "Treat a node as down after 30 seconds without a heartbeat.", Line: "ctl swarm update --lease 30s"},
	}},
	{Command: "swarm check", Examples: []man.Example{
		{Purpose: "List the weaknesses of the swarm, with the commands that fix them.", Line: "ctl swarm check"},
		{Purpose: "Accept the risk of one check.", Line: "ctl swarm check --skip join-tokens"},
	}},
	{Command: "network create", Examples: []man.Example{
		{Purpose: "Create a network on which services reach each other by name.", Line: "ctl network create shop"},
		{
			Purpose: "Create a network without access to the outside, and choose its subnet.",
			Line:    "ctl network create --internal --subnet 10.20.0.0/24 backend",
		},
	}},
	{Command: "secret create", Examples: []man.Example{
		{Purpose: "Create a secret from a file.", Line: "ctl secret create tls-key key.pem"},
		{Purpose: "Read the secret from standard input.", Line: "ctl secret create api-key -"},
	}},
	{Command: "secret rotate", Examples: []man.Example{
		{Purpose: "Replace the secret, and update every service that uses it.", Line: "ctl secret rotate db-password password.txt"},
	}},
	{Command: "volume create", Examples: []man.Example{
		{
			Purpose: "Create a volume on dev02, and keep the tasks that use the volume on that node.",
			Line:    "ctl volume create --node dev02 --opt pin=true db",
		},
	}},
	{Command: "exec", Examples: []man.Example{
		{Purpose: "Open a shell in the first replica of web.", Line: "ctl exec -it web.1 sh"},
		{Purpose: "Run one command. Flags of ctl must come before the task.", Line: "ctl exec --user root web.1 ls -l /run/secrets"},
	}},
	{Command: "explain", Examples: []man.Example{
		{Purpose: "Summarize the health of the whole swarm.", Line: "ctl explain"},
		{Purpose: "Find out why the tasks of web are not running.", Line: "ctl explain web"},
		{Purpose: "Find out what is wrong with a node.", Line: "ctl explain dev02"},
	}},
	{Command: "info", Examples: []man.Example{
		{Purpose: "Show the state of this node and of its swarm.", Line: "ctl info"},
		{Purpose: "Print the same as JSON, for a script.", Line: "ctl info --format json"},
	}},
}
