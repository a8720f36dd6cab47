package contexts

import (
	"context"
	"log/slog"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/registry"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// serve returns the command that serves Docker's API with the certificate of the current context.
func serve(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "serve",
		Usage: "serve Docker's API on this machine, so that the docker command can use the swarm",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "docker", Usage: dockerUsage()},
		},
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return iostreams.WithHint(iostreams.UsageError("context serve: want no arguments"), "select a context with: ctl --context NAME context serve")
			}
			path, err := dockerPath(c.String("docker"), s.Getenv)
			if err != nil {
				return err
			}
			client := conn.NewClient(c, s)
			defer client.Close()
			cfg, err := serverConfig(c.Context, s, client)
			if err != nil {
				return err
			}
			l, err := listen(path)
			if err != nil {
				return err
			}
			s.Info("serving Docker's API until this command is interrupted; to use it: %s", setDockerHost(path))
			return dockerapi.New(cfg).Serve(c.Context, l)
		},
	}
}

// serverConfig returns the configuration of the server, and an error if nobody answers its calls. On a node, it serves
// the node's own socket, also before the node is in a swarm.
func serverConfig(ctx context.Context, s *iostreams.Streams, client *conn.Client) (cfg dockerapi.Config, err error) {
	logins := registry.Checker{HostsDir: s.Getenv("SKEP_HOSTS_DIR")}
	cfg = dockerapi.Config{Control: controlv1.NewControlClient(client), CheckLogin: logins.CheckLogin, Log: slog.New(slog.NewTextHandler(s.Err, nil))}
	if cfg.Role, err = client.Role(); err != nil {
		return cfg, err
	}
	if cfg.Role != modelv1.UserRole_USER_ROLE_UNSPECIFIED {
		_, err = cfg.Control.ListManagers(ctx, &controlv1.ListManagersRequest{})
		return cfg, err
	}
	cfg.Local = localv1.NewLocalClient(client.Local())
	_, err = cfg.Local.Info(ctx, &localv1.InfoRequest{})
	return cfg, err
}
