package containerspec

import modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

// HealthActions returns the actions of a health check by the names that flags and stack files use.
func HealthActions() map[string]modelv1.HealthAction {
	return map[string]modelv1.HealthAction{
		"restart":  modelv1.HealthAction_HEALTH_ACTION_UNSPECIFIED,
		"withdraw": modelv1.HealthAction_HEALTH_ACTION_WITHDRAW,
	}
}

// Withdraws reports whether a task that fails the check keeps running without connections. h may be nil.
func Withdraws(h *modelv1.HealthCheck) bool {
	return h.GetAction() == modelv1.HealthAction_HEALTH_ACTION_WITHDRAW
}
