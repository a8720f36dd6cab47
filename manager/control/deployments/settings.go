package deployments

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// settings contains the settings of an object as text, by their names in a stack file. Two services with
// the same settings are equal.
type settings map[string]string

// hidden is the name of fields that are no settings of a stack file.
const hidden = "-"

// identity is the name of the identity, which is a setting also without options.
const identity = "x-skep.identity"

// names maps fields to their names in a stack file, where these differ. An empty name adds no level.
var names = map[protoreflect.FullName]string{
	"skep.model.v1.ServiceSpec.name":               hidden,
	"skep.model.v1.ServiceSpec.labels":             "deploy.labels",
	"skep.model.v1.ServiceSpec.update":             "deploy.update_config",
	"skep.model.v1.ServiceSpec.rollback":           "deploy.rollback_config",
	"skep.model.v1.ServiceSpec.restart":            "deploy.restart_policy",
	"skep.model.v1.ServiceSpec.endpoint_mode":      "deploy.endpoint_mode",
	"skep.model.v1.ServiceSpec.exclusive":          "x-skep.exclusive",
	"skep.model.v1.ServiceSpec.min_available":      "x-skep.min-available",
	"skep.model.v1.ServiceSpec.may_stop_last_task": hidden,
	"skep.model.v1.ServiceSpec.monitors_each_step": "deploy.update_config.monitors_each_step",
	"skep.model.v1.ServiceSpec.replicated":         "deploy",
	"skep.model.v1.ServiceSpec.replicated_job":     "deploy",
	"skep.model.v1.ReplicatedJob.completions":      "replicas",
	"skep.model.v1.TaskTemplate.container":         "",
	"skep.model.v1.TaskTemplate.reservations":      "deploy.resources.reservations",
	"skep.model.v1.TaskTemplate.limits":            "deploy.resources.limits",
	"skep.model.v1.TaskTemplate.placement":         "deploy.placement",
	"skep.model.v1.TaskTemplate.force":             hidden,
	"skep.model.v1.TaskTemplate.defaults":          hidden,
	"skep.model.v1.TaskTemplate.networks":          hidden, // see networkSettings
	"skep.model.v1.TaskTemplate.host_ports":        "ports.host",
	"skep.model.v1.TaskTemplate.log_driver":        "logging",
	"skep.model.v1.TaskTemplate.identity":          identity,
	"skep.model.v1.ContainerSpec.command":          "entrypoint",
	"skep.model.v1.ContainerSpec.args":             "command",
	"skep.model.v1.ContainerSpec.env":              "environment",
	"skep.model.v1.ContainerSpec.dir":              "working_dir",
	"skep.model.v1.ContainerSpec.groups":           "group_add",
	"skep.model.v1.ContainerSpec.hosts":            "extra_hosts",
	"skep.model.v1.ContainerSpec.health":           "healthcheck",
	"skep.model.v1.ContainerSpec.mounts":           "volumes",
	"skep.model.v1.ContainerSpec.userns":           "userns_mode",
	"skep.model.v1.Resources.nano_cpus":            "cpus",
	"skep.model.v1.Resources.memory_bytes":         "memory",
	"skep.model.v1.Resources.generic":              "generic_resources",
	"skep.model.v1.Limits.nano_cpus":               "cpus",
	"skep.model.v1.Limits.memory_bytes":            "memory",
	"skep.model.v1.LogDriver.name":                 "driver",
	"skep.model.v1.LogDriver.max_size":             "options.max-size",
	"skep.model.v1.LogDriver.max_files":            "options.max-file",
	"skep.model.v1.LogDriver.tag":                  "options.tag",
	"skep.model.v1.LogDriver.labels":               "options.labels",
	"skep.model.v1.Mount.check_options":            hidden,
	"skep.model.v1.Mount.wait_for_pin":             hidden,
	"skep.model.v1.FileReference.file":             hidden,
	"skep.model.v1.FileReference.template":         hidden,

	"skep.model.v1.ServiceSpec.schedule": "x-skep",
	"skep.model.v1.Schedule.cron":        "schedule",
	"skep.model.v1.Schedule.timezone":    "schedule-timezone",
	"skep.model.v1.Schedule.overlap":     "schedule-overlap",
	"skep.model.v1.Schedule.deadline":    "schedule-deadline",
	"skep.model.v1.Schedule.keep":        "schedule-keep",

	"skep.model.v1.ContainerSpec.no_new_privileges": "security_opt.no-new-privileges",
	"skep.model.v1.ContainerSpec.csi_node":          "x-skep.csi-node",
	"skep.model.v1.ContainerSpec.csi_controller":    "x-skep.csi-controller",
}

// specSettings returns the settings of a spec.
func specSettings(spec *modelv1.ServiceSpec, runsOnDeploy bool) settings {
	s := settings{}
	s.add("", spec.ProtoReflect())
	delete(s, "deploy.labels."+scheduleLabel)
	delete(s, "deploy.labels."+runLabel)
	if spec.GetMayStopLastTask() {
		s["x-skep.min-available"] = "0"
	}
	if runsOnDeploy {
		s["x-skep.run-on-deploy"] = "true"
	}
	return s
}

// templateSettings returns the settings of a template without its platforms, which change only with the image.
func templateSettings(t *modelv1.TaskTemplate) settings {
	s := settings{}
	s.add("", t.ProtoReflect())
	delete(s, "deploy.placement.platforms")
	if proto.Equal(t.GetLogDriver(), &modelv1.LogDriver{Name: "local"}) { // the default
		delete(s, "logging.driver")
	}
	return s
}

// add adds the fields of a message that are set.
func (s settings) add(at string, m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		name, known := names[f.FullName()]
		if !known {
			name = string(f.Name())
		}
		if name == hidden {
			return true
		}
		path := strings.Trim(at+"."+name, ".")
		switch {
		case f.IsMap():
			v.Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
				text := value.String()
				if f.Name() == "volume_options" {
					text = volumespec.HidePasswords(text) // as the managers return them
				}
				s[path+"."+key.String()] = text
				return true
			})
		case f.IsList():
			s.addList(path, f, v.List())
		case f.Message() != nil:
			s.add(path, v.Message())
			if path == identity {
				s[path] = "true"
			}
		default:
			s[path] = valueText(f, v)
		}
		return true
	})
	for _, name := range zeros {
		if f := m.Descriptor().Fields().ByName(name); f != nil && !m.Has(f) {
			s[strings.Trim(at+"."+string(name), ".")] = "0"
		}
	}
}

// zeros lists the fields whose value 0 is no missing setting.
var zeros = []protoreflect.Name{"replicas", "parallelism"}

// ordered lists the settings whose items have an order that matters.
var ordered = []string{"command", "entrypoint", "healthcheck.test", "dns.nameservers", "dns.search", "deploy.placement.spread"}

// addList adds a list. Objects and variables have names of their own, so that a change shows only those that
// differ.
func (s settings) addList(path string, f protoreflect.FieldDescriptor, list protoreflect.List) {
	var texts []string
	for i := range list.Len() {
		if f.Message() != nil {
			item := settings{}
			item.add("", list.Get(i).Message())
			s[path+"."+itemName(list.Get(i).Message().Interface())] = item.String()
			continue
		}
		text := list.Get(i).String()
		if path == "environment" {
			key, _, _ := strings.Cut(text, "=")
			s[path+"."+key] = text // with the name, because KEY and KEY= differ
			continue
		}
		texts = append(texts, text)
	}
	if !slices.Contains(ordered, path) {
		slices.Sort(texts)
	}
	if len(texts) > 0 {
		s[path] = fmt.Sprintf("%q", texts)
	}
}

// itemName returns what distinguishes an item of a list from the others.
func itemName(m proto.Message) string {
	switch m := m.(type) {
	case *modelv1.Mount:
		return m.GetTarget()
	case *modelv1.PublishedPort:
		return fmt.Sprintf("%d:%d/%s", m.GetPublished(), m.GetTarget(), portspec.ProtocolName(m.GetProtocol()))
	case *modelv1.FileReference:
		return m.GetName() + ":" + m.GetTarget()
	case *modelv1.Ulimit:
		return m.GetName()
	case *modelv1.IdentityToken:
		return m.GetName()
	case *modelv1.Device:
		return cmp.Or(m.GetTarget(), m.GetSource())
	}
	return ""
}

// stackLabel is in the names of labels that every object of a stack has. People need not see them.
const stackLabel = "labels.com.docker.stack."

// String returns all settings in one line, without the labels of the stack.
func (s settings) String() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if !strings.Contains(name, stackLabel) {
			all = append(all, name+"="+s[name])
		}
	}
	return strings.Join(all, ", ")
}

// durations lists the fields with nanoseconds.
var durations = []protoreflect.Name{"delay", "max_delay", "monitor", "window", "interval", "timeout", "start_period", "start_interval", "stop_grace_period", "deadline", "expiry"}

// valueText formats a value as people write it in a stack file. It does not round, because settings with the
// same text are equal.
func valueText(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	switch {
	case f.Enum() != nil:
		prefix := strings.TrimSuffix(string(f.Enum().Values().Get(0).Name()), "UNSPECIFIED")
		value := f.Enum().Values().ByNumber(v.Enum())
		if value == nil { // of a newer version
			return fmt.Sprint(v.Enum())
		}
		return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(string(value.Name()), prefix), "_", "-"))
	case slices.Contains(durations, f.Name()):
		return time.Duration(v.Int()).String()
	case f.Name() == "nano_cpus":
		return strconv.FormatFloat(float64(v.Int())/1e9, 'f', -1, 64)
	case f.Name() == "memory_bytes", f.Name() == "tmpfs_size", f.Name() == "max_size":
		return sizeText(v.Int())
	case f.Name() == "mode", f.Name() == "tmpfs_mode":
		return fmt.Sprintf("%#o", v.Uint())
	case f.Name() == "image":
		return imageref.Short(v.String(), true)
	}
	return v.String()
}

// sizeText formats a number of bytes in the largest unit that needs no fraction: "64MiB".
func sizeText(n int64) string {
	unit := 0
	for unit < len(sizeUnits)-1 && n != 0 && n%1024 == 0 {
		n /= 1024
		unit++
	}
	return strconv.FormatInt(n, 10) + sizeUnits[unit]
}

var sizeUnits = []string{"B", "KiB", "MiB", "GiB", "TiB"}

// with returns all settings of s and others.
func (s settings) with(others ...settings) settings {
	out := settings{}
	for _, one := range append(others, s) {
		maps.Copy(out, one)
	}
	return out
}

func changed(name, before, after string) *modelv1.SettingChange {
	return &modelv1.SettingChange{Action: updates, Name: name, Before: before, After: after}
}

// compare returns the settings that differ, by name. It leaves out the values of environment variables, because these are often passwords.
func compare(before, after settings) (all []*modelv1.SettingChange) {
	for name, is := range after {
		if was, had := before[name]; !had {
			all = append(all, &modelv1.SettingChange{Action: creates, Name: name, After: is})
		} else if was != is {
			all = append(all, changed(name, was, is))
		}
	}
	for name, was := range before {
		if _, has := after[name]; !has {
			all = append(all, &modelv1.SettingChange{Action: removes, Name: name, Before: was})
		}
	}
	for _, c := range all {
		if strings.HasPrefix(c.GetName(), "environment.") {
			c.Before, c.After = "", ""
		}
	}
	slices.SortFunc(all, func(a, b *modelv1.SettingChange) int { return natural.Compare(a.GetName(), b.GetName()) })
	return all
}
