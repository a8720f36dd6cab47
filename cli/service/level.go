package service

import (
	"context"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// flagsWithNewZero lists the flags that need the level of their field with every value. A request does not show that the user
// has asked for the zero value, such as --no-new-privileges=false, and an older swarm does something else.
var flagsWithNewZero = []struct {
	name    string
	message proto.Message
	field   protoreflect.Name
}{
	{"update-prepare", &modelv1.UpdateConfig{}, "no_prepare"},
	{"rollback-prepare", &modelv1.UpdateConfig{}, "no_prepare"},
	{"restart-max-delay", &modelv1.RestartPolicy{}, "max_delay"},
	{"no-new-privileges", &modelv1.ContainerSpec{}, "no_new_privileges"},
}

// checkFeatureLevel refuses the settings that the swarm cannot run yet and that the check of each request does not find.
func checkFeatureLevel(ctx context.Context, c *cli.Context, api *conn.Conn, template *modelv1.TaskTemplate) error {
	for _, flag := range flagsWithNewZero {
		if !c.IsSet(flag.name) {
			continue
		}
		if err := conn.NeedFeatureLevel(ctx, api, "--"+flag.name, featurelevel.OfField(flag.message, flag.field).Level); err != nil {
			return err
		}
	}
	if setting := featurelevel.FourthLevelSetting(template); setting != "" {
		return conn.NeedFeatureLevel(ctx, api, setting, featurelevel.Fourth)
	}
	return nil
}
