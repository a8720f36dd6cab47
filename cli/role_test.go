package cli_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestRoleCommands(t *testing.T) {
	t.Parallel()
	r := clitest.RunWithoutDaemon(t, iostreams.Streams{}, "role", "ls", "-q")
	check(t, r, 0, "discovery\nviewer\nsupplier\nrotator\noperator\nadmin\n")
	r = clitest.RunWithoutDaemon(t, iostreams.Streams{}, "role", "inspect", "rotator", "admin")
	var got []struct {
		Name  string
		Deeds []struct{ May, Method, Limit string }
	}
	if err := json.Unmarshal([]byte(r.Out), &got); err != nil || len(got) != 2 {
		t.Fatalf("exit %d, %v: %s", r.Code, err, r.Out)
	}
	var may []string
	for _, d := range got[0].Deeds {
		may = append(may, d.Method)
		if d.Method == "RotateRoot" && !strings.Contains(d.Limit, "only to a root that the swarm makes") {
			t.Errorf("got limit %q for a rotator's RotateRoot", d.Limit)
		}
	}
	if words := strings.Join(may, " "); words != "Logout ListManagers RenewUser ReserveUnlockKey RotateJoinToken RotateServiceCA RotateRoot RotateUnlockKey GetRoot GetUnlockKey WatchRoot" {
		t.Errorf("got permissions %s of a rotator", words)
	}
	for _, d := range got[1].Deeds {
		if d.Limit != "" {
			t.Errorf("got a limit for an admin's %s, want none: %s", d.Method, d.Limit)
		}
	}
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "role", "inspect", "--pretty", "viewer"), 0, "Name:                   viewer\nDescription:            read everything except tokens, keys and users\nPermissions:\n check the container network of a node\n compare a stack with its files\n end one's own login\n explain a service, task or node\n list tasks\n list the certificates of services\n list the cluster volumes\n list the configs\n list the deployments\n list the failures of nodes\n list the managers\n")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "role", "inspect", "king"), 1, "", `ctl: there is no role "king"`, "roles are discovery, viewer, supplier, rotator, operator, admin")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "role", "inspect"), 2, "", "role inspect: no role given")
}
