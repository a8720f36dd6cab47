package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/containerspec"
)

func TestAProbeReplacesTheCommand(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		service := func(line string) clitest.Result { return s.RunLine("service " + line) }
		const create = "create -d --no-resolve-image --name app --health-retries 7 --health-http 8080/up alpine"
		for _, tt := range []struct{ line, want string }{
			{create, "HTTP 8080/up"},
			{"update -d --health-interval 5s app", "HTTP 8080/up"},
			{"update -d --health-cmd true app", "true"},
			{"update -d --health-tcp 5432 app", "TCP 5432"},
			{"update -d --health-tcp= app", ""},
			{"update -d --health-http 80 app", "HTTP 80/"},
		} {
			s.Ctl("service " + tt.line)
			template := s.View("app").GetTemplate()
			h := template.GetContainer().GetHealth()
			if containerspec.DescribeCheck(h) != tt.want || h.GetRetries() != 7 {
				t.Errorf("%s: got %v, want %q with 7 retries", tt.line, h, tt.want)
			}
			if h.GetProbe() != nil && len(h.GetTest()) > 0 {
				t.Errorf("%s: got %v, want no test beside the probe", tt.line, h)
			}
		}
		for line, want := range map[string]string{"inspect app": `"HTTPPath": "/"`, "inspect --pretty app": "HTTP 80/"} {
			if got := service(line).Out; !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", line, got, want)
			}
		}
		check(t, service("update --health-tcp 80/up app"), 2, "", "want a port from 1 to 65535")
		check(t, service("update --health-tcp 80 --health-cmd true app"), 2, "", "only one of them")
		check(t, service("update --health-tcp 80 --no-healthcheck app"), 2, "", "cannot be used with")
	})
}

func TestThePermissionForLoopbackStaysWithTheProbe(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		service := func(line string) clitest.Result { return s.RunLine("service " + line) }
		const create = "create -d --no-resolve-image --name app --health-tcp 80 --health-allow-loopback alpine"
		for _, tt := range []struct {
			line string
			want bool
		}{
			{create, true},
			{"update -d --health-http 80/up app", true},
			{"update -d --health-http 81/up app", false},
			{"update -d --health-allow-loopback app", true},
			{"update -d --health-allow-loopback=false app", false},
			{"update -d --health-allow-loopback app", true},
			{"update -d --health-cmd true app", false},
		} {
			s.Ctl("service " + tt.line)
			if got := service("inspect app").Out; strings.Contains(strings.Split(got, "PreviousSpec")[0], `"AllowLoopback": true`) != tt.want {
				t.Errorf("%s: got %s, want the permission: %t", tt.line, got, tt.want)
			}
		}
		check(t, service("update --health-allow-loopback app"), 2, "", "needs --health-http or --health-tcp")
	})
}

func TestTheHealthActionStaysUntilItIsChanged(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		service := func(line string) clitest.Result { return s.RunLine("service " + line) }
		const create = "create -d --no-resolve-image --name app --health-action withdraw alpine"
		for _, tt := range []struct {
			line string
			want bool
		}{
			{create, true},
			{"update -d --health-http 80/up app", true},
			{"update -d --health-action restart app", false},
			{"update -d --health-action withdraw app", true},
			{"update -d --no-healthcheck app", false},
		} {
			s.Ctl("service " + tt.line)
			if got := service("inspect app").Out; strings.Contains(strings.Split(got, "PreviousSpec")[0], `"Action": "withdraw"`) != tt.want {
				t.Errorf("%s: got %s, want the action: %t", tt.line, got, tt.want)
			}
		}
		check(t, service("update --health-action ignore app"), 2, "", "want restart or withdraw")
	})
}

func TestAServiceStaysWithoutTheHealthHelperUntilThatIsChanged(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		const create = "create -d --no-resolve-image --name app --no-health-helper alpine"
		for _, tt := range []struct{ line, want string }{
			{create, "true []"},
			{"update -d --health-cmd up app", "true [CMD-SHELL up]"},
			{"update -d --no-health-helper=false app", "false [CMD-SHELL up]"},
			{"update -d --no-healthcheck app", "false [NONE]"},
			{"update -d --no-health-helper app", "true [NONE]"}, // it does not turn the check on
			{"update -d --health-cmd up app", "true [CMD-SHELL up]"},
			{"update -d --no-healthcheck app", "true [NONE]"},
		} {
			s.Ctl("service " + tt.line)
			got := s.RunArgs("service", "inspect", "--format", "{{with .Spec.TaskTemplate.ContainerSpec.Healthcheck}}{{.NoHelper}} {{.Test}}{{end}}", "app")
			if got.Out != tt.want+"\n" {
				t.Errorf("%s: got %q, %q; want %q", tt.line, got.Out, got.Err, tt.want)
			}
		}
	})
}
