package dockerapi

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
)

// A laterSetting is a setting that Docker's API got after the oldest version that the server speaks. Clients send back
// the whole spec that they got, without the settings that they do not know.
type laterSetting struct {
	// minor is the first version with the setting, 1.minor.
	minor int
	path  string
	// needs is the path of a setting without which this one has no meaning. If the client removes that one, this one ends too.
	needs string
}

// laterServiceSettings lists the settings of a service.
var laterServiceSettings = []laterSetting{
	{25, "TaskTemplate.ForceUpdate", ""},
	{25, "TaskTemplate.ContainerSpec.TTY", ""},
	{25, "TaskTemplate.ContainerSpec.DNSConfig", ""},
	{25, "TaskTemplate.ContainerSpec.Mounts.TmpfsOptions", ""},
	{25, "UpdateConfig.Monitor", "UpdateConfig"},
	{25, "UpdateConfig.MaxFailureRatio", "UpdateConfig"},
	{27, "TaskTemplate.ContainerSpec.Groups", ""},
	{27, "TaskTemplate.ContainerSpec.Healthcheck", ""},
	{27, "TaskTemplate.ContainerSpec.Hostname", ""},
	{27, "TaskTemplate.ContainerSpec.Hosts", ""},
	{27, "TaskTemplate.ContainerSpec.ReadOnly", ""},
	{27, "TaskTemplate.ContainerSpec.Secrets", ""},
	{28, "RollbackConfig", ""},
	{28, "TaskTemplate.ContainerSpec.StopSignal", ""},
	{28, "TaskTemplate.Placement.Preferences", ""},
	{29, "RollbackConfig.Order", "RollbackConfig"},
	{29, "TaskTemplate.ContainerSpec.Healthcheck.StartPeriod", "TaskTemplate.ContainerSpec.Healthcheck"},
	{29, "UpdateConfig.Order", "UpdateConfig"},
	{30, "TaskTemplate.ContainerSpec.Configs", ""},
	{32, "TaskTemplate.Resources.Reservations.GenericResources", ""},
	{34, "EndpointSpec.Ports.PublishMode", ""},
	{38, "TaskTemplate.ContainerSpec.Init", ""},
	{40, "TaskTemplate.ContainerSpec.Mounts.BindOptions.NonRecursive", ""},
	{40, "TaskTemplate.ContainerSpec.Sysctls", ""},
	{40, "TaskTemplate.Placement.MaxReplicas", ""},
	{41, "Mode.GlobalJob", ""},
	{41, "Mode.ReplicatedJob", ""},
	{41, "TaskTemplate.ContainerSpec.CapabilityAdd", ""},
	{41, "TaskTemplate.ContainerSpec.CapabilityDrop", ""},
	{41, "TaskTemplate.ContainerSpec.Ulimits", ""},
	{41, "TaskTemplate.Resources.Limits.Pids", ""},
	{42, "TaskTemplate.ContainerSpec.Mounts.BindOptions.CreateMountpoint", ""},
	{44, "TaskTemplate.ContainerSpec.Healthcheck.StartInterval", "TaskTemplate.ContainerSpec.Healthcheck"},
	{44, "TaskTemplate.ContainerSpec.Mounts.BindOptions.ReadOnlyForceRecursive", ""},
	{44, "TaskTemplate.ContainerSpec.Mounts.BindOptions.ReadOnlyNonRecursive", ""},
	{44, "TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges", ""},
	{45, "TaskTemplate.ContainerSpec.Mounts.VolumeOptions.Subpath", ""},
	{46, "TaskTemplate.ContainerSpec.OomScoreAdj", ""},
	{52, "TaskTemplate.Resources.MemorySwappiness", ""},
	{52, "TaskTemplate.Resources.SwapBytes", "TaskTemplate.Resources.Limits.MemoryBytes"},
}

// keepUnknown decodes the spec in a request. Settings that the client's version of the API does not have keep their
// values of now, unless the request has them anyway.
func keepUnknown[T any](r *http.Request, body []byte, now T, later []laterSetting) (spec T, err error) {
	text, err := json.Marshal(now)
	if err != nil {
		return spec, err
	}
	var sent, have map[string]any
	if err := errors.Join(decodeNumbers(body, &sent), decodeNumbers(text, &have)); err != nil {
		return spec, err
	}
	if sent == nil {
		sent = map[string]any{}
	}
	for _, s := range later {
		if clientVersion(r) < s.minor && (s.needs == "" || isPresent(sent, strings.Split(s.needs, "."))) {
			copyMissing(sent, have, strings.Split(s.path, "."))
		}
	}
	if text, err = json.Marshal(sent); err == nil {
		err = json.Unmarshal(text, &spec)
	}
	return spec, err
}

// copyMissing copies the setting with a path, unless sent has it. In a list, each item gets the setting of the same item.
func copyMissing(sent, have map[string]any, path []string) {
	value, ok := have[path[0]]
	if !ok {
		return
	}
	key := keyIn(sent, path[0])
	if len(path) == 1 {
		if object, _ := sent[key].(map[string]any); sent[key] == nil || object != nil && len(object) == 0 {
			sent[key] = value
		}
		return
	}
	switch value := value.(type) {
	case map[string]any:
		below, _ := sent[key].(map[string]any)
		if below == nil {
			below = map[string]any{}
		}
		copyMissing(below, value, path[1:])
		if len(below) > 0 {
			sent[key] = below
		}
	case []any:
		items, _ := sent[key].([]any)
		stored := newItemIndex(value, mountAndPortKeys)
		for i, item := range items {
			if same, ok := stored.find(item, i); ok {
				copyMissing(item.(map[string]any), same.(map[string]any), path[1:])
			}
		}
	}
}

// mountAndPortKeys are the settings by which the mounts and ports of a service are known.
var mountAndPortKeys = []string{"Type", "Source", "Target", "Protocol", "TargetPort", "PublishedPort"}

// isPresent reports whether a request contains a setting. Clients send the number 0 for a setting that is not set.
func isPresent(sent map[string]any, path []string) bool {
	value := valueIn(sent, path[0])
	if len(path) > 1 {
		below, _ := value.(map[string]any)
		return isPresent(below, path[1:])
	}
	_, isNumber := value.(json.Number)
	return value != nil && (!isNumber || !isEmpty(value))
}
