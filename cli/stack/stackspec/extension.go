package stackspec

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ownKey has the settings of a service that Compose lacks. Other programs ignore keys that begin with "x-".
const ownKey = "x-skep"

const ownKeys = "canary, csi-controller, csi-node, exclusive, health-action, health-allow-loopback, health-http, health-tcp, identity, " +
	"max-concurrent, min-available, no-health-helper, run-on-deploy, schedule, schedule-deadline, schedule-keep, schedule-overlap and schedule-timezone"

// setExtension translates x-skep. The service must have its mode and its health check.
func (t *translator) setExtension(out *Service, value any) {
	own, isMapping := value.(map[string]any)
	if !isMapping && len(clientsIn(ownKey, value)) > 0 {
		t.misplacedLimit(out.Path.With(ownKey))
	} else if !isMapping && value != nil {
		t.unsupported(out.Path.With(ownKey), "want a mapping with some of the keys %s", ownKeys)
	}
	schedule := make(map[string]string)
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
		case "health-action":
			t.setHealthAction(at, out.Template.GetContainer(), text)
		case allowLoopbackKey: // below, because it needs the probe
		case "health-http":
			t.setProbe(at, out.Template.GetContainer(), containerspec.ParseHTTPProbe, text)
		case "health-tcp":
			t.setProbe(at, out.Template.GetContainer(), containerspec.ParseTCPProbe, text)
		case "identity":
			out.Template.Identity = t.identity(at, own[key])
		case "max-concurrent":
			t.setMaxConcurrent(at, out.Spec, text)
		case "min-available":
			t.setMinAvailable(at, out, text)
		case "no-health-helper":
			t.setNoHealthHelper(at, out.Template.GetContainer(), text)
		case scheduleKey, "run-on-deploy", "schedule-deadline", "schedule-keep", "schedule-overlap", "schedule-timezone":
			schedule[key] = text
		default:
			if len(clientsIn(key, own[key])) > 0 {
				t.misplacedLimit(at)
			} else {
				t.unsupported(at, "want one of the keys %s", ownKeys)
			}
		}
	}
	t.setSchedule(out, schedule)
	if value, ok := own[allowLoopbackKey]; ok {
		t.allowLoopback(out.Path.With(ownKey, allowLoopbackKey), out.Template.GetContainer().GetHealth().GetProbe(), fmt.Sprint(value))
	}
}

// setHealthAction translates health-action. It applies also to the check of the image.
func (t *translator) setHealthAction(at Path, c *modelv1.ContainerSpec, text string) {
	switch action := choose(t, at, text, containerspec.HealthActions()); {
	case action == modelv1.HealthAction_HEALTH_ACTION_UNSPECIFIED:
	case slices.Equal(c.GetHealth().GetTest(), []string{"NONE"}):
		t.warn(at, "no effect: the healthcheck is disabled")
	default:
		c.Health = cmp.Or(c.GetHealth(), &modelv1.HealthCheck{})
		c.Health.Action = action
	}
}

// setNoHealthHelper translates no-health-helper. It applies also to the check of the image.
func (t *translator) setNoHealthHelper(at Path, c *modelv1.ContainerSpec, text string) {
	if choose(t, at, text, map[string]bool{"true": true, "false": false}) {
		c.Health = cmp.Or(c.GetHealth(), &modelv1.HealthCheck{})
		c.Health.NoHelper = true
	}
}

const allowLoopbackKey = "health-allow-loopback"

// allowLoopback translates that key for a probe, which may be nil.
func (t *translator) allowLoopback(at Path, probe *modelv1.HealthProbe, text string) {
	allow := choose(t, at, text, map[string]bool{"true": true, "false": false})
	if probe != nil {
		probe.AllowLoopback = allow
	} else if allow {
		t.warn(at, "no effect: the service is not checked with health-http or health-tcp")
	}
}

// checkExtensions refuses each key that is meant for Skep, but would be ignored like the extension of another program: x-skep
// in a wrong place, or in another spelling. Package composefile checks the top level of a file, where such a key can hold an anchor.
func (t *translator) checkExtensions() {
	for _, key := range slices.Sorted(maps.Keys(t.project.Services)) {
		if t.isActive(key) {
			t.checkExtensionsIn(Path{"services", key}, reflect.ValueOf(t.project.Services[key]))
		}
	}
	t.checkExtensionsIn(Path{"networks"}, reflect.ValueOf(t.project.Networks))
	t.checkExtensionsIn(Path{"volumes"}, reflect.ValueOf(t.project.Volumes))
	t.checkExtensionsIn(Path{"secrets"}, reflect.ValueOf(t.project.Secrets))
	t.checkExtensionsIn(Path{"configs"}, reflect.ValueOf(t.project.Configs))
}

// checkExtensionsIn visits a part of the project and all parts below it.
func (t *translator) checkExtensionsIn(at Path, part reflect.Value) {
	switch part = reflect.Indirect(part); part.Kind() {
	case reflect.Struct:
		for i := range part.NumField() {
			field := part.Type().Field(i)
			key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
			switch {
			case field.Type == reflect.TypeFor[types.Extensions]():
				for _, name := range sortedKeys(part.Field(i)) {
					t.checkExtension(at, name.String(), part.Field(i).MapIndex(name).Interface())
				}
			case field.Anonymous: // its keys belong to the same level
				t.checkExtensionsIn(at, part.Field(i))
			case key != "" && key != "-":
				t.checkExtensionsIn(at.With(key), part.Field(i))
			}
		}
	case reflect.Map:
		if hasParts(part.Type().Elem()) {
			for _, key := range sortedKeys(part) {
				t.checkExtensionsIn(at.With(key.String()), part.MapIndex(key))
			}
		} else {
			t.checkChosenKeys(at, part)
		}
	case reflect.Slice:
		if hasParts(part.Type().Elem()) {
			for i := range part.Len() {
				t.checkExtensionsIn(at.With(strconv.Itoa(i)), part.Index(i))
			}
		}
	default:
	}
}

// hasParts reports whether the items of a list or mapping can have extensions. Labels and variables cannot, and can be many.
func hasParts(item reflect.Type) bool {
	return item.Kind() == reflect.Struct || item.Kind() == reflect.Pointer && item.Elem().Kind() == reflect.Struct
}

func sortedKeys(mapping reflect.Value) []reflect.Value {
	return slices.SortedFunc(mapping.Seq(), func(a, b reflect.Value) int { return cmp.Compare(a.String(), b.String()) })
}

// isOwnKey reports whether a key is meant for Skep: it is x-skep, or a misspelling that begins with it.
func isOwnKey(key string) bool { return strings.HasPrefix(strings.ToLower(key), ownKey) }

// checkChosenKeys checks a mapping whose keys the user chooses, such as labels. Its faults cannot be ignored, because the
// key would not be left out.
func (t *translator) checkChosenKeys(at Path, mapping reflect.Value) {
	var own []string
	for key := range mapping.Seq() {
		if isOwnKey(key.String()) {
			own = append(own, key.String())
		}
	}
	slices.Sort(own)
	for _, key := range own {
		t.fault(at.With(key), "want x-skep directly below the service, beside image, such as x-skep: {exclusive: true}")
	}
}

// checkExtension checks one key of the part at.
func (t *translator) checkExtension(at Path, key string, value any) {
	isService := len(at) == 2 && at[0] == "services"
	isPort := len(at) == 4 && at[0] == "services" && at[2] == "ports"
	isSecret := len(at) == 2 && at[0] == "secrets"
	switch {
	case !isOwnKey(key):
		t.checkForeignLimit(at, key, value)
	case key == ownKey && (isService || isPort || isSecret):
	case isPort:
		t.fault(at.With(key), "want the key x-skep, such as x-skep: {from: [192.168.7.0/24]}")
	case len(clientsIn(key, value)) > 0:
		t.misplacedLimit(at.With(key))
	case key != ownKey:
		t.unsupported(at.With(key), "want the key x-skep, with a mapping of its settings, such as x-skep: {exclusive: true}")
	default:
		t.unsupported(at.With(key), "want it directly below the service, beside image")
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

// setMinAvailable translates min-available. If the file has no replicas, the managers compare the number with the stored ones. A
// file can also stop a service and keep its minimum.
func (t *translator) setMinAvailable(at Path, out *Service, text string) {
	n, err := strconv.ParseUint(text, 10, 32)
	switch replicas := out.Spec.GetReplicated().GetReplicas(); {
	case err != nil:
		t.fault(at, "%q: want a number of replicas", text)
	case n == 0:
		out.Spec.MayStopLastTask = true
	case out.Spec.GetReplicated() == nil:
		t.fault(at, "only a service in mode replicated can have a minimum of available tasks")
	case !out.DefaultReplicas && replicas > 0 && n >= replicas:
		t.fault(at, "%d: want less than the number of replicas, %d, so that an update or a drain can stop a task", n, replicas)
	default:
		out.Spec.MinAvailable = &n
	}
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
