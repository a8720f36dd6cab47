package dockerapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
)

// checkServed refuses a request with settings that the swarm does not have. served is what the
// translation kept: the request translated for the swarm, and back. Each value of the request must
// be there again, so a field that a later version of Docker's types adds is refused too, without a list of fields.
// Fields that these types do not have are not in the request any more. Docker ignores them too, and clients rely on that.
func checkServed[T any](what string, request, served T) error {
	asked, err := jsonValue(request)
	if err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "request body: %v", err)
	}
	have, err := jsonValue(served)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	var c comparison
	c.compare(place{}, asked, have)
	if len(c.lost) == 0 {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "%s: %s: not served by this version", what, strings.Join(c.lost, ", ")), hintFor(c.lost[0]))
}

// jsonValue returns v as maps, lists and plain values.
func jsonValue(v any) (value any, err error) {
	text, err := json.Marshal(v)
	if err == nil {
		err = decodeNumbers(text, &value)
	}
	return value, err
}

// decodeNumbers decodes JSON without rounding large numbers.
func decodeNumbers(text []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	return d.Decode(into)
}

// maxLost is the most settings that an error names.
const maxLost = 10

// A comparison finds the values of a request that the translation has lost. It visits each value once, because a request can
// have thousands.
type comparison struct{ lost []string }

// A place is the path of a value in a request, and without the indexes of lists the setting to which it belongs. Long ones are cut.
type place struct{ path, setting string }

// maxPlace limits both texts of a place, in bytes.
const maxPlace = 200

func (p place) key(key string) place {
	key = key[:min(len(key), maxPlace)]
	return place{rpc.OneLine(strings.TrimPrefix(p.path+"."+key, "."), maxPlace), rpc.OneLine(strings.TrimPrefix(p.setting+"."+key, "."), maxPlace)}
}

func (p place) item(at int) place {
	return place{rpc.OneLine(fmt.Sprintf("%s[%d]", p.path, at), maxPlace), p.setting}
}

// compare adds the values in asked that have does not contain. Empty values mean that a setting is not set, so they are never lost.
func (c *comparison) compare(at place, asked, have any) {
	if len(c.lost) >= maxLost || isEmpty(asked) {
		return
	}
	if same := accepted[at.setting]; same != nil && same(asked, have) {
		return
	}
	switch a := asked.(type) {
	case map[string]any:
		h, _ := have.(map[string]any)
		for _, key := range slices.Sorted(maps.Keys(a)) {
			c.compare(at.key(key), a[key], valueIn(h, key))
		}
		return
	case []any:
		h, _ := have.([]any)
		c.compareItems(at, a, h)
		return
	case json.Number:
		if h, ok := have.(json.Number); ok && sameNumber(a, h) {
			return
		}
	default:
		if asked == have {
			return
		}
	}
	c.lost = append(c.lost, at.path)
}

// compareItems compares the items of a list. Some lists of objects come back in another order, see itemKeys. Lists of texts do not.
func (c *comparison) compareItems(at place, asked, have []any) {
	others := newItemIndex(have, itemKeys[at.setting])
	for i, item := range asked {
		if len(c.lost) >= maxLost {
			return
		}
		_, isObject := item.(map[string]any)
		other, found := others.find(item, i)
		switch {
		case found:
		case i < len(have):
			other = have[i]
		case !isObject || !isEmpty(item) || len(have) == 0:
			c.lost = append(c.lost, at.item(i).path)
			continue
		}
		if !isObject && isEmpty(item) && !isEmpty(other) {
			c.lost = append(c.lost, at.item(i).path)
			continue
		}
		c.compare(at.item(i), item, other)
	}
}

// valueIn returns the value of a key.
func valueIn(m map[string]any, key string) any { return m[keyIn(m, key)] }

// keyIn returns a key as m spells it. Like encoding/json, it accepts another case: some clients send "replicated" for
// "Replicated". Larger maps are labels and the like, where the case matters.
func keyIn(m map[string]any, key string) string {
	if _, ok := m[key]; ok || len(m) > maxSettings {
		return key
	}
	for k := range m {
		if strings.EqualFold(k, key) {
			return k
		}
	}
	return key
}

// maxSettings is more than any object of Docker's API has.
const maxSettings = 64

// accepted lists the values that are accepted although they are not there again: they mean what the
// swarm does anyway, or the same in other words.
var accepted = map[string]func(asked, have any) bool{
	"EndpointSpec.Ports.Name":                       always, // has no effect in Docker either, see spelling
	"RollbackConfig.FailureAction":                  func(asked, have any) bool { return asked == "rollback" && have == "pause" },
	"TaskTemplate.ContainerSpec.Image":              sameFamiliarImage,
	"TaskTemplate.ContainerSpec.Isolation":          func(asked, _ any) bool { return asked == "default" },
	"TaskTemplate.ContainerSpec.Mounts.Consistency": always, // has no effect on Linux
	"TaskTemplate.LogDriver.Options.max-size":       sameSize,
	"TaskTemplate.Networks.Target":                  func(asked, have any) bool { return asked == bridgeNetwork && have == clusterspec.IsolatedNetwork },
	"TaskTemplate.Placement.Platforms":              always, // see platformsFromDocker
}

func always(any, any) bool { return true }

func sameFamiliarImage(asked, have any) bool {
	image, ok := asked.(string)
	return ok && familiarImage(image) == have
}

func sameSize(asked, have any) bool {
	a, okA := asked.(string)
	h, okH := have.(string)
	x, errX := units.RAMInBytes(a)
	y, errY := units.RAMInBytes(h)
	return okA && okH && errX == nil && errY == nil && x == y
}

// sameNumber compares integers exactly. Docker rounds fractions to 32 bits.
func sameNumber(a, b json.Number) bool {
	if a == b || !strings.ContainsAny(string(a+b), ".eE") {
		return a == b
	}
	x, errX := a.Float64()
	y, errY := b.Float64()
	return errX == nil && errY == nil && math.Abs(x-y) <= 1e-6
}

func isEmpty(v any) bool {
	switch v := v.(type) {
	case nil:
		return true
	case string:
		return v == ""
	case bool:
		return !v
	case json.Number:
		n, err := v.Float64()
		return err == nil && n == 0
	case []any:
		return len(v) == 0
	case map[string]any:
		return !slices.ContainsFunc(slices.Collect(maps.Values(v)), func(v any) bool { return !isEmpty(v) })
	}
	return false
}

// flagHints names the flag of the docker command or the key of a stack file behind a field.
var flagHints = []struct{ field, hint string }{
	{"CAConfig", "ctl swarm ca can rotate to a given root, and ctl swarm update can change external CAs"},
	{"CredentialSpec", "omit --credential-spec, which is for Windows"},
	{"SELinuxContext", "omit the SELinux options"},
	{"GenericResources", "count the resource: --generic-resource KIND=NUMBER"},
	{"OpenStdin", "omit stdin_open"},
	{"Privileged", "omit --privileged; a program has the capabilities of its service"},
	{"DriverOpts", "omit driver_opts of the service's network"},
	{"LogDriver.Options", "the log options are max-size, max-file, tag and labels"},
	{"Isolation", "omit --isolation, which is for Windows"},
	{"IPAM", "only subnets can be chosen: --subnet"},
	{"AccessMode.Sharing", "use --sharing all, and readonly in the mounts that must not write"},
	{"Requirements.Preferred", "use --topology-required"},
	{"Protocol", "publish a tcp or udp port"},
}

func hintFor(path string) string {
	if path == "Driver" || path == "Scope" {
		return "use --driver " + networkDriver + " for networks, and the default for everything else"
	}
	for _, f := range flagHints {
		if strings.Contains(path, f.field) {
			return f.hint
		}
	}
	return "omit this setting"
}
