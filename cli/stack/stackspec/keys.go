package stackspec

import (
	"maps"
	"reflect"
	"slices"
	"strings"
)

// serviceKeys lists the keys of a service that have their effect, or need none in a swarm.
const serviceKeys = "attach cap_add cap_drop command configs cpus depends_on deploy develop devices dns dns_opt dns_search entrypoint env_file environment " +
	"expose extends extra_hosts gpus group_add healthcheck hostname image init isolation label_file labels logging mem_limit mem_reservation mem_swappiness " +
	"memswap_limit name network_mode networks oom_score_adj pids_limit ports profiles read_only restart scale secrets security_opt shm_size " +
	"stop_grace_period stop_signal sysctls tmpfs tty ulimits user userns_mode volumes working_dir"

// ignoredServiceKeys lists the keys of a service that have no effect in a swarm, each with the reason.
// Docker ignores them too, so they are no faults.
var ignoredServiceKeys = map[string]string{
	"build":          "a swarm does not build images; the nodes pull them",
	"cgroup":         "containers have a cgroup namespace of their own",
	"cgroup_parent":  "the daemon chooses the cgroup",
	"container_name": "containers have the ids of their tasks",
	"domainname":     "containers have no domain name; hostname can contain one",
	"external_links": "containers of one network find each other by the names of their services",
	"ipc":            "containers have an IPC namespace of their own",
	"links":          "containers of one network find each other by the names of their services, and by aliases",
	"mac_address":    "the swarm chooses the addresses",
	"pid":            "containers have a process namespace of their own",
	"privileged":     "services cannot get all permissions of a host; cap_add and devices add single ones",
	"pull_policy":    "a node pulls an image that it does not have",
}

// checkKeys adds a fault for each key of a part of the project that is set, but is neither in served nor
// in ignored. A key that a later version of the compose specification adds is a fault too.
func (t *translator) checkKeys(at Path, part any, served string, ignored map[string]string) {
	v := reflect.Indirect(reflect.ValueOf(part))
	if !v.IsValid() {
		return
	}
	known := strings.Fields(served)
	for i := range v.NumField() {
		if !isSet(v.Field(i)) {
			continue
		}
		if v.Type().Field(i).Anonymous { // its keys belong to the same level
			t.checkKeys(at, v.Field(i).Interface(), served, ignored)
			continue
		}
		key, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("yaml"), ",")
		if key == "" || key == "-" || strings.HasPrefix(key, "#") || slices.Contains(known, key) {
			continue
		}
		if reason := ignored[key]; reason != "" {
			t.warn(at.With(key), "no effect: %s", reason)
			continue
		}
		t.unsupported(at.With(key), "not supported")
	}
}

// isSet reports whether a field has a value. Empty lists and maps have none.
func isSet(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() > 0
	default:
		return !v.IsZero()
	}
}

// choose returns the value for a text of a setting that accepts only a few words. An empty text gives the
// zero value.
func choose[T any](t *translator, at Path, text string, values map[string]T) (value T) {
	value, ok := values[text]
	if !ok && text != "" {
		want := slices.Sorted(maps.Keys(values))
		t.fault(at, "%q: want %s", text, strings.Join(want, " or "))
	}
	return value
}

// valueOr returns the value of a setting, or another one if it is not set.
func valueOr[T any](p *T, missing T) T {
	if p == nil {
		return missing
	}
	return *p
}
