package service

import (
	"cmp"
	"context"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/exec"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func runCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "run",
		Usage:     "run a command once, with the settings of a service",
		ArgsUsage: "SERVICE [COMMAND] [ARG...]",
		Description: "The command gets a new container with the image, variables, secrets, networks and mounts of SERVICE, but none of its traffic. It runs at most once. " +
			"Without -i and -t, it outlives a broken connection, and an interrupt stops it. " +
			"The exit code is that of the command, 126 or 127 as with ctl exec, or 125 if ctl fails, the container does not start, or the result is unknown.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "interactive", Aliases: []string{"i"}, Usage: "send the standard input to the command, which ends when ctl ends"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "run the command on a terminal"},
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "print the name of the job, and do not wait"},
			&cli.StringFlag{Name: "image", Usage: "use `IMAGE` instead of that of the service"},
			&cli.StringFlag{Name: "entrypoint", Usage: "run `COMMAND` instead of the entrypoint; empty for none"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run the command as `USER`: a name or uid, optionally with :GROUP"},
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, KeepSpace: true, Usage: "set the environment variable `KEY=VALUE`"},
			&cli.StringSliceFlag{Name: "env-file", Usage: "read environment variables from `FILE`, one KEY=VALUE per line"},
			&cli.DurationFlag{Name: "deadline", Value: 24 * time.Hour, Usage: "stop the command `TIME` after the request"},
			&cli.BoolFlag{Name: "share-volumes", Usage: "let the command write to the named volumes of the service"},
			&cli.BoolFlag{Name: withAuth, Usage: "send your registry login for --image, instead of using that of the service"},
			&cli.BoolFlag{Name: "no-resolve-image", Usage: "do not ask the registry for the digest of --image"},
			&cli.DurationFlag{Name: "timeout", Value: conn.TaskTimeout, Usage: "give up when no manager has answered for `TIME`"},
		},
		Action: func(c *cli.Context) error { return exec.Failed(conn.Streaming(s, runOnce)(c)) },
	}
}

func runOnce(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
	s := api.Streams()
	req, err := runRequest(c, s)
	if err != nil {
		return err
	}
	if err := prepareRun(ctx, c, api, req, limit); err != nil {
		return err
	}
	api.Waiting("the swarm to accept the job")
	// After an interrupt, only the answer shows which job to remove.
	resp, err := conn.ChangeInTime(context.WithoutCancel(ctx), api, controlv1.ControlClient.RunService, req)
	if err != nil {
		return err
	}
	s.Warnings(resp.GetWarnings())
	job := &oneOffJob{api: api, limit: limit, id: formatter.ID(resp.GetId()), name: cmp.Or(resp.GetName(), formatter.ID(resp.GetId())), shown: map[string]bool{}}
	switch {
	case c.Bool("detach"):
		return s.Println("%s", job.name)
	case req.GetInteractive():
		defer job.remove(ctx)
		return job.attach(ctx, &controlv1.ExecStart{TaskCommand: true, Stdin: c.Bool("interactive"), Terminal: c.Bool("tty")})
	}
	return job.follow(ctx)
}

// runRequest builds the request from the command line.
func runRequest(c *cli.Context, s *iostreams.Streams) (*controlv1.RunServiceRequest, error) {
	req := &controlv1.RunServiceRequest{
		RequestId: conn.RequestID(), Ref: c.Args().First(), Args: c.Args().Tail(), Image: c.String("image"), User: c.String("user"),
		Deadline: int64(c.Duration("deadline")), Interactive: c.Bool("interactive") || c.Bool("tty"), ShareVolumes: c.Bool("share-volumes"),
	}
	if len(req.Args) > 0 && req.Args[0] == "--" { // as with kubectl
		req.Args = req.Args[1:]
	} else if strings.HasPrefix(c.Args().Get(1), "-") { // no error, because an entrypoint can take flags
		s.Warn(`a flag after the service goes to the container; put flags of ctl before the service, or "--" before those of the command`)
	}
	switch {
	case req.GetRef() == "":
		return nil, iostreams.WithHint(iostreams.UsageError("service run: no service given"), "for example: ctl service run web rake db:migrate")
	case !utf8.ValidString(strings.Join(c.Args().Slice(), " ") + req.GetUser() + req.GetImage() + c.String("entrypoint")):
		return nil, iostreams.UsageError("service run: an argument is not UTF-8")
	case req.GetDeadline() <= 0:
		return nil, iostreams.UsageError("--deadline %v: want a positive time", c.Duration("deadline"))
	case req.GetImage() == "" && (c.IsSet("image") || c.Bool(withAuth)): // an unset variable of a pipeline must not run the old image
		return nil, iostreams.UsageError("service run: --image is missing or empty")
	case req.GetInteractive() && c.Bool("detach"):
		return nil, iostreams.UsageError("service run: --detach cannot be used with --interactive or --tty")
	case c.Bool("interactive") && c.Bool("tty") && s.Console == nil:
		return nil, iostreams.WithHint(iostreams.UsageError("service run: the standard input is not a terminal"), "use -i without -t")
	}
	var err error
	if req.Env, err = spec.Env(c, host(s)); err == nil {
		req.Command, err = spec.Entrypoint(c)
	}
	return req, err
}

// prepareRun adds the digest and the login for another image.
func prepareRun(ctx context.Context, c *cli.Context, api *conn.Conn, req *controlv1.RunServiceRequest, limit time.Duration) (err error) {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	if req.GetImage() == "" {
		return nil
	}
	images := newImageFlags(c, api)
	if req.RegistryAuth, err = images.credentials(ctx, req.GetImage(), "so the job uses those of the service"); err != nil || c.Bool("no-resolve-image") {
		return err
	}
	req.Image, err = images.digest(ctx, req.GetImage(), "", req.GetRef(), req.GetRegistryAuth())
	return err
}
