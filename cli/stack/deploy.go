package stack

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deployFlags returns the flags that decide what a deployment changes.
func deployFlags() []cli.Flag {
	return []cli.Flag{
		fileFlag(),
		ignoreFlag(),
		&cli.BoolFlag{Name: "prune", Usage: "after a successful deployment, remove the services of the stack that the files do not contain"},
		&cli.StringFlag{Name: "resolve-image", Value: "always", Usage: "always, changed or never: update the digests of all images, only of those that the files have changed, or of none"},
		&cli.BoolFlag{Name: secretsFlag, Usage: "apply the changed data of secrets too, not only that of configs"},
		&cli.BoolFlag{Name: sharedFlag, Usage: "apply changed data that services outside the stack use, and update these services too"},
		&cli.BoolFlag{Name: rotatedFlag, Usage: "replace the data of a secret or config that was rotated since the last deployment"},
		authFlag(),
	}
}

// These flags allow changes of data that a deployment refuses by default. Each allows only its own case, so that a pipeline
// can always have one of them.
const (
	secretsFlag = "update-secrets"
	sharedFlag  = "update-shared"
	rotatedFlag = "overwrite-rotated"
)

// resolutions has the values of --resolve-image.
var resolutions = map[string]controlv1.ImageResolution{
	"always":  controlv1.ImageResolution_IMAGE_RESOLUTION_UNSPECIFIED,
	"changed": controlv1.ImageResolution_IMAGE_RESOLUTION_CHANGED,
	"never":   controlv1.ImageResolution_IMAGE_RESOLUTION_NEVER,
}

func authFlag() cli.Flag {
	return &cli.BoolFlag{Name: "with-registry-auth", Usage: "send the credentials for the images' registries from the Docker configuration"}
}

// runFlags returns the flags of a command that starts a deployment.
func runFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "message", Aliases: []string{"m"}, Usage: "keep `TEXT` in the history, such as the commit or the reason"},
		&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait for the services; the leader continues the deployment"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "wait without showing progress"},
		conn.TimeoutFlag(conn.TaskTimeout),
	}
}

// checkDeployFlags refuses a command line that needs no file to be wrong.
func checkDeployFlags(c *cli.Context) error {
	if !c.Args().Present() || len(c.StringSlice("compose-file")) == 0 {
		command := iostreams.CommandPath(c.Command.HelpName)
		return iostreams.WithHint(iostreams.UsageError("%s: want a stack file and the name of the stack", command), fmt.Sprintf(`"ctl %s -c shop.yml shop"`, command))
	}
	if err := oneStack(c); err != nil {
		return err
	}
	if err := servicespec.CheckStackName(c.Args().First()); err != nil {
		return iostreams.UsageError("%v", err)
	}
	if _, isKnown := resolutions[c.String("resolve-image")]; !isKnown {
		return iostreams.UsageError("--resolve-image %q: want always, changed or never", c.String("resolve-image"))
	}
	return nil
}

func deploy(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "deploy",
		Aliases:   []string{"up"},
		Usage:     "create a stack from stack files, or update it",
		ArgsUsage: "STACK",
		Description: "Stack files have the format of docker compose. The command checks them completely before it creates the first object, " +
			"and names each fault with its line. The leader then deploys the services in the order of depends_on, also if the command is interrupted. " +
			"The command waits until all have converged. " +
			"A service gets its changed configs in the same update as its other changes.",
		Flags:  append(deployFlags(), runFlags()...),
		Before: checkDeployFlags,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			files, wanted, err := readStack(ctx, c, api)
			if err != nil {
				return err
			}
			api.Waiting("the leader to plan stack %s", files.Name)
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.DeployStack, &controlv1.DeployStackRequest{RequestId: conn.RequestID(), Stack: wanted, Message: c.String("message")})
			if err := files.report(s, resp.GetPlan(), err); err != nil {
				return err
			}
			return follow(ctx, c, api, resp.GetPlan().GetDeployment())
		}),
	}
}

func diff(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "diff",
		Usage:       "show what a deployment of stack files would change",
		ArgsUsage:   "STACK",
		Description: "A line with ! names a flag that the deployment needs. The data of secrets and configs and the values of environment variables are not shown.",
		Flags:       append(deployFlags(), conn.TimeoutFlag(conn.TaskTimeout)),
		Before:      checkDeployFlags,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			files, wanted, err := readStack(ctx, c, api)
			if err != nil {
				return err
			}
			api.Waiting("the leader to plan stack %s", files.Name)
			resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.DiffStack, &controlv1.DiffStackRequest{Stack: wanted})
			if err := files.report(s, resp.GetPlan(), err); err != nil {
				return err
			}
			d := resp.GetPlan().GetDeployment()
			s.Warnings(d.GetUncheckedImages())
			for _, step := range d.GetSteps() {
				if status := step.GetStatus(); status.GetState() == modelv1.StepState_STEP_STATE_POSTPONED {
					s.Warn(status.GetMessage())
				} else if err := printChanges(s, step, status.GetWarnings()); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// printChanges prints what a step changes, and notes about it.
func printChanges(s *iostreams.Streams, step *controlv1.StepView, notes []string) error {
	for _, line := range formatter.StepChanges(step, notes) {
		if err := s.Println("%s", line); err != nil {
			return err
		}
	}
	return nil
}

func config(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "config",
		Usage: "print stack files merged, with their variables replaced",
		Flags: []cli.Flag{fileFlag(), &cli.BoolFlag{Name: "skip-interpolation", Usage: "do not replace variables"}},
		Action: func(c *cli.Context) error {
			file, err := readFiles(c, s)
			if err != nil {
				return brief(err)
			}
			if !c.Bool("skip-interpolation") {
				s.Warnings(file.Warnings())
			}
			text, err := file.Merged(c.Context, c.Bool("skip-interpolation"))
			if err != nil {
				return brief(err)
			}
			_, err = s.Out.Write(text)
			return err
		},
	}
}
