package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/lazy"
)

// deployFlags returns the flags that decide what a deployment changes.
func deployFlags() []cli.Flag {
	return []cli.Flag{
		fileFlag(),
		ignoreFlag(),
		&cli.BoolFlag{Name: "prune", Usage: "after a successful deployment, remove the services of the stack that the files do not contain"},
		&cli.StringFlag{Name: "resolve-image", Value: resolveAlways, Usage: "always, changed or never: update the digests of all images, only of those that the files have changed, or of none"},
		&cli.BoolFlag{Name: secretsFlag, Usage: "apply the changed data of secrets too, not only that of configs"},
		&cli.BoolFlag{Name: sharedFlag, Usage: "apply changed data that services outside the stack use, and update these services too"},
		&cli.BoolFlag{Name: rotatedFlag, Usage: "replace the data of a secret or config that was rotated since the last deployment"},
		&cli.BoolFlag{Name: "with-registry-auth", Usage: "send the credentials for the images' registries from the Docker configuration"},
	}
}

// stackName matches the names that the services of a stack can begin with.
var stackName = lazy.Regexp(`^[a-zA-Z0-9][a-zA-Z0-9_-]*$`)

// checkDeployFlags refuses a command line that needs no file to be wrong.
func checkDeployFlags(c *cli.Context) error {
	if !c.Args().Present() || len(c.StringSlice("compose-file")) == 0 {
		command := iostreams.CommandPath(c.Command.HelpName)
		return iostreams.WithHint(iostreams.UsageError("%s: want a stack file and the name of the stack", command), fmt.Sprintf(`"ctl %s -c shop.yml shop"`, command))
	}
	if err := oneStack(c); err != nil {
		return err
	}
	if name := c.Args().First(); !stackName().MatchString(name) {
		return iostreams.UsageError("stack name %q: want letters, digits, - and _, with a letter or digit at the beginning", name)
	}
	if mode := c.String("resolve-image"); !slices.Contains([]string{resolveAlways, resolveChanged, resolveNever}, mode) {
		return iostreams.UsageError("--resolve-image %q: want always, changed or never", mode)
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
			"and names each fault with its line. It deploys the services in the order of depends_on, and waits until all have converged. " +
			"A service gets its changed configs in the same update as its other changes.",
		Flags:  append(deployFlags(), converge.Flags()...),
		Before: checkDeployFlags,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			d, err := newDeployment(ctx, c, api, false)
			if err != nil {
				return err
			}
			actions, err := d.plan(ctx)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(actions, func(a action) bool { return a.text != "" }) {
				s.Info("stack %s: nothing has changed", d.Name)
			}
			return d.apply(ctx, actions)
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
			d, err := newDeployment(ctx, c, api, true)
			if err != nil {
				return err
			}
			actions, err := d.plan(ctx)
			if err != nil {
				return err
			}
			if err := d.images.Unchecked(); err != nil {
				s.Warnings(strings.Split(err.Error(), "\n"))
			}
			for _, a := range actions {
				for _, line := range a.diffLines() {
					if err := s.Println("%s", line); err != nil {
						return err
					}
				}
			}
			return nil
		}),
	}
}

// diffLines returns what "stack diff" prints for the action.
func (a action) diffLines() []string {
	if a.object == "" {
		return nil
	}
	lines := []string{a.sign + " " + quoteControls(a.object)}
	for _, x := range a.differences {
		if !strings.Contains(x.name, stackLabel) {
			lines = append(lines, "    "+x.String())
		}
	}
	for _, note := range a.notes {
		lines = append(lines, "    ! "+quoteControls(note))
	}
	return lines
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
