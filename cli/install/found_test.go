package install

import "testing"

func TestAnUpgradeStartsNoDaemonThatTheOperatorHasStopped(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		found
		want bool
	}{
		"first installation":       {found{activity: "inactive"}, true},
		"running":                  {found{installed: true, enabled: true, activity: "active"}, true},
		"running and disabled":     {found{installed: true, activity: "active"}, true},
		"restarting after a crash": {found{installed: true, activity: "activating"}, true},
		"failed":                   {found{installed: true, enabled: true, activity: "failed"}, true},
		"repeated":                 {found{installed: true, enabled: true, sameProgram: true, activity: "inactive"}, true},
		"stopped":                  {found{installed: true, enabled: true, activity: "inactive"}, false},
		"stopping":                 {found{installed: true, enabled: true, activity: "deactivating"}, false},
		"stopped and disabled":     {found{installed: true, activity: "inactive"}, false},
		"failed and disabled":      {found{installed: true, activity: "failed"}, false},
		"repeated and disabled":    {found{installed: true, sameProgram: true, activity: "inactive"}, false},
	} {
		if got := tt.startsDaemon(); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
