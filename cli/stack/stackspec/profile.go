package stackspec

import (
	"strings"
	"unicode"

	"github.com/compose-spec/compose-go/v2/types"
)

// profilesVariable lists the active profiles, as for docker compose.
const profilesVariable = "COMPOSE_PROFILES"

// isActive reports whether a service belongs to the deployment: it has no profiles or an active one, or the user ignores
// its profiles.
func (t *translator) isActive(key string) bool {
	var active []string
	if text, set := t.LookupEnv(profilesVariable); set {
		active = strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	}
	return t.project.Services[key].HasProfile(active) || t.ignores(Path{"services", key, "profiles"})
}

// leaveOut records a service that is not active.
func (t *translator) leaveOut(key string) {
	t.out.Inactive = append(t.out.Inactive, t.name("", key, false))
	t.warn(Path{"services", key, "profiles"}, "the service is left out; to deploy it, set %s=%s", profilesVariable, t.project.Services[key].Profiles[0])
}

// isLeftOut reports whether some services use an object, and none of them is active.
func (t *translator) isLeftOut(uses func(types.ServiceConfig) bool) (used bool) {
	for key, s := range t.project.Services {
		if uses(s) {
			if t.isActive(key) {
				return false
			}
			used = true
		}
	}
	return used
}
