package stackspec

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ownKey has the settings of a service that Compose lacks. Other programs ignore keys that begin with "x-".
const ownKey = "x-skep"

const ownKeys = "canary, csi-controller, csi-node, exclusive, health-http, health-tcp and identity"

// setExtension translates x-skep. The service must have its mode and its health check.
func (t *translator) setExtension(out *Service, value any) {
	own, isMapping := value.(map[string]any)
	if !isMapping && value != nil {
		t.unsupported(out.Path.With(ownKey), "want a mapping with some of the keys %s", ownKeys)
	}
	for _, key := range slices.Sorted(maps.Keys(own)) {
		switch at, text := out.Path.With(ownKey, key), fmt.Sprint(own[key]); key { // a variable gives a text
		case "canary":
			out.Canaries = t.canaries(at, out.Spec, text)
		case "csi-controller":
			out.Template.Container.CsiController = t.csiDriver(at, own[key])
		case "csi-node":
			out.Template.Container.CsiNode = t.csiDriver(at, own[key])
		case "exclusive":
			out.Spec.Exclusive = choose(t, at, text, map[string]bool{"true": true, "false": false})
			out.NotExclusive = text == "false"
		case "health-http":
			t.setProbe(at, out.Template.GetContainer(), containerspec.ParseHTTPProbe, text)
		case "health-tcp":
			t.setProbe(at, out.Template.GetContainer(), containerspec.ParseTCPProbe, text)
		case "identity":
			out.Template.Identity = t.identity(at, own[key])
		default:
			t.unsupported(at, "want one of the keys %s", ownKeys)
		}
	}
}

// checkExtensionPlace refuses x-skep in a part of a service, such as deploy. At the top of a file, it can hold an anchor.
func (t *translator) checkExtensionPlace(at Path, extensions reflect.Value) {
	if len(at) > 2 && extensions.MapIndex(reflect.ValueOf(ownKey)).IsValid() {
		t.unsupported(at.With(ownKey), "want it directly below the service, beside image")
	}
}

func (t *translator) csiDriver(at Path, value any) string {
	name, _ := value.(string)
	if volumespec.ValidateCSIDriver(name) != nil {
		t.fault(at, "want the name of a CSI driver, such as nfs.csi.k8s.io")
		return ""
	}
	return name
}

func (t *translator) canaries(at Path, spec *modelv1.ServiceSpec, text string) uint64 {
	n, err := strconv.ParseUint(text, 10, 32)
	switch {
	case err != nil:
		t.fault(at, "%q: want a number of replicas", text)
	case n > 0 && spec.GetReplicated() == nil:
		t.fault(at, "only a service in mode replicated can have canaries")
	}
	return n
}

// setProbe replaces the test of the file, and keeps its intervals. A disabled check stays so, as an override file expects.
func (t *translator) setProbe(at Path, c *modelv1.ContainerSpec, parse func(string) (*modelv1.HealthProbe, error), text string) {
	probe, err := parse(text)
	switch {
	case err != nil:
		t.fault(at, "%v", err)
	case c.GetHealth().GetProbe() != nil:
		t.fault(at, "health-http and health-tcp cannot be used together")
	case slices.Equal(c.GetHealth().GetTest(), []string{"NONE"}):
		t.warn(at, "no effect: the healthcheck is disabled")
	default:
		c.Health = cmp.Or(c.GetHealth(), &modelv1.HealthCheck{})
		c.Health.Test, c.Health.Probe = nil, probe
	}
}
