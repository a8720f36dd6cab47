package conn

import (
	"context"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// NeedFeatureLevel returns an error unless the swarm has the feature level that a command or a flag needs. A command does not
// have to call it for the settings in a request, because every call checks these settings.
func NeedFeatureLevel(ctx context.Context, c *Conn, what string, level uint32) error {
	return c.needLevel(ctx, reading, featurelevel.Need{Level: level, Title: what})
}

// checkRequest returns an error if q has a setting that needs a higher feature level than the swarm has.
func (c *Conn) checkRequest(ctx context.Context, kind callKind, q any) error {
	m, ok := q.(proto.Message)
	if !ok {
		return nil
	}
	if kind.change {
		kind = preparing
	}
	need := featurelevel.Highest(m)
	need.Title = c.nameOf(need)
	return c.needLevel(ctx, kind, need)
}

// needLevel asks a manager for the level of the swarm, unless an earlier answer was high enough. The level never falls.
func (c *Conn) needLevel(ctx context.Context, kind callKind, need featurelevel.Need) error {
	if need.Level <= c.level {
		return nil
	}
	return rpc.CheckLevel(need, func() (uint32, error) {
		err := c.retry(ctx, kind, func(api controlv1.ControlClient) error {
			resp, err := api.GetCluster(ctx, &controlv1.GetClusterRequest{})
			c.level = resp.GetFeatureLevel().GetLevel()
			return err
		})
		return c.level, err
	})
}

// nameOf returns the flag with which the user has asked for a setting, or else the title of the setting.
func (c *Conn) nameOf(need featurelevel.Need) string {
	for _, pattern := range flagsOfField[need.Field] {
		matches := func(flag string) bool {
			ok, _ := path.Match(pattern, flag) // the patterns are valid
			return ok
		}
		if i := slices.IndexFunc(c.flags, matches); i >= 0 {
			return "--" + c.flags[i]
		}
	}
	return need.Title
}

// flagsOfField has patterns for the flags that set a field. It only improves the message of a refusal: a field without an
// entry is refused too, with its title.
var flagsOfField = map[string][]string{
	"ClusterSpec.auto_balance":       {"balance"},
	"ClusterSpec.container_defaults": {"container-defaults"},
	"ClusterSpec.default_userns":     {"default-userns"},
	"ClusterSpec.spare_images":       {"spare-images"},
	"ClusterSpec.drain_deadline":     {"drain-deadline"},
	"ClusterSpec.exclusive_grace":    {"exclusive-grace"},
	"ClusterSpec.networks":           {"data-path-*", "default-network", "default-addr-pool*"},
	"ClusterSpec.root_rotation":      {"root-rotation"},
	"ClusterSpec.witness":            {"witness"},

	"ContainerSpec.csi_controller": {"csi-controller"},
	"ContainerSpec.csi_node":       {"csi-node"},
	"ContainerSpec.devices":        {"device*"},
	"ContainerSpec.dns":            {"dns*"},
	"ContainerSpec.health":         {"health-*", "no-healthcheck"},
	"ContainerSpec.init":           {"init"},
	"HealthCheck.action":           {"health-action"},
	"HealthCheck.no_helper":        {"no-health-helper"},
	"HealthCheck.probe":            {"health-http", "health-tcp"},
	"HealthProbe.allow_loopback":   {"health-allow-loopback"},
	"Limits.swap_bytes":            {"memory-swap"},
	"Limits.swappiness":            {"memory-swappiness"},
	"Resources.generic":            {"generic-resource*"},
	"ServiceIdentity.login":        {"identity-opt"},
	"ServiceSpec.endpoint_mode":    {"endpoint-mode"},
	"ServiceSpec.exclusive":        {"exclusive"},
	"ServiceSpec.global_job":       {"mode", "schedule*"},
	"ServiceSpec.min_available":    {"min-available"},
	"ServiceSpec.ports":            {"publish*"},
	"ServiceSpec.replicated_job":   {"mode", "schedule*"},
	"ServiceSpec.schedule":         {"schedule*"},
	"TaskTemplate.configs":         {"config*"},
	"TaskTemplate.host_ports":      {"publish*"},
	"TaskTemplate.log_driver":      {"log-driver", "log-opt"},
	"TaskTemplate.secrets":         {"secret*"},
	"UpdateConfig.wait":            {"update-wait", "rollback-wait"},

	"CreateServiceRequest.networks":         {"network"},
	"CreateTokenRequest.gone_after":         {"gone-after"},
	"UpdateNodeRequest.witness":             {"witness"},
	"UpdateServiceRequest.canaries":         {"canary"},
	"UpdateServiceRequest.latest_defaults":  {"defaults"},
	"UpdateServiceRequest.networks_add":     {"network-add"},
	"UpdateServiceRequest.networks_rm":      {"network-rm"},
	"UpdateServiceRequest.previous_release": {"previous-release"},
}
