package stack

import (
	"cmp"
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/resolver"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxStackBytes limits the settings of a stack with the data of its secrets and configs, which one request must carry. A larger
// stack is refused.
const maxStackBytes = 15 << 20

// readStack reads and checks the stack files, and returns them with their request.
func readStack(ctx context.Context, c *cli.Context, api *conn.Conn) (source, *controlv1.WantedStack, error) {
	files, err := load(ctx, c, api.Streams(), c.Args().First())
	if err != nil {
		return files, nil, err
	}
	wanted := files.Wanted()
	wanted.ResolveImage, wanted.Prune = resolutions[c.String("resolve-image")], c.Bool("prune")
	wanted.UpdateSecrets, wanted.UpdateShared, wanted.OverwriteRotated = c.Bool(secretsFlag), c.Bool(sharedFlag), c.Bool(rotatedFlag)
	if size := proto.Size(wanted); size > maxStackBytes {
		return files, nil, iostreams.WithHint(rpc.Errorf(errdefs.ErrResourceExhausted, "stack %s has %d KiB with its secrets and configs: at most %d", files.Name, size>>10, maxStackBytes>>10),
			`create large ones with "ctl config create" or "ctl secret create", and declare them with external: true`)
	}
	if featurelevel.Highest(wanted).Level >= featurelevel.Floor {
		if err := files.checkLevel(ctx, api); err != nil || len(files.Faults) > 0 {
			return files, nil, cmp.Or(err, files.err())
		}
	}
	var images []string
	for _, s := range files.Services {
		images = append(images, s.Template.GetContainer().GetImage())
	}
	wanted.RegistryAuths, err = credentials(ctx, c, api, images)
	return files, wanted, err
}

// credentials returns those for the registries of the images, if the command has --with-registry-auth.
func credentials(ctx context.Context, c *cli.Context, api *conn.Conn, images []string) (auths []*modelv1.RegistryAuth, err error) {
	if !c.Bool("with-registry-auth") {
		return nil, nil
	}
	r := resolver.New(api)
	for _, image := range images {
		auth, err := r.Credentials(ctx, image, "so nodes pull its images without credentials")
		if err != nil {
			return nil, err
		}
		if auth != nil && !slices.Contains(auths, auth) {
			auths = append(auths, auth)
		}
	}
	return auths, nil
}

// report prints the warnings of a plan, and returns its faults with their lines. err is the error of the call for the plan.
func (s source) report(out *iostreams.Streams, plan *controlv1.StackPlan, err error) error {
	if err != nil {
		return explainOldManager(err)
	}
	for _, w := range plan.GetWarnings() {
		out.Warn(s.describe(stackspec.Fault{Path: w.GetPath(), Text: w.GetText()}))
	}
	for _, f := range plan.GetFaults() {
		s.Faults = append(s.Faults, stackspec.Fault{Path: f.GetPath(), Text: f.GetText()})
	}
	return s.err()
}

// explainOldManager returns err, or the next step if a manager does not know the methods for deployments.
func explainOldManager(err error) error {
	if !errdefs.IsNotImplemented(err) {
		return err
	}
	return iostreams.WithHint(rpc.Errorf(errdefs.ErrFailedPrecondition, "the leader, or each manager that ctl has reached, has version %s and does not run deployments", featurelevel.FloorVersion),
		`upgrade the managers; until then, use the ctl of that version; "ctl node ls" shows the leader`)
}
