package virtualtime

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	stackRuns      = modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING
	stackSucceeded = modelv1.DeploymentState_DEPLOYMENT_STATE_SUCCEEDED
	stackCancelled = modelv1.DeploymentState_DEPLOYMENT_STATE_CANCELLED
)

// releaseFile returns the file of the stack "s". The variable V and the config name the release. api waits for the migration, which
// takes the given time, and web waits for api.
func releaseFile(release string, migration time.Duration) string {
	return fmt.Sprintf(`
services:
  migrate:
    image: app
    command: [sleep, %[2]v]
    environment: {V: %[1]s}
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
  api:
    image: app
    environment: {V: %[1]s}
    configs: [page]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {replicas: 2, update_config: {monitor: 1s}}
  web:
    image: app
    environment: {V: %[1]s}
    depends_on: {api: {condition: service_healthy}}
    deploy: {update_config: {monitor: 1s}}
configs:
  page: {content: %[1]s}
`, release, migration)
}

const deployStack = "stack deploy --quiet --resolve-image never -c - s"

// command runs ctl as the user of the job, and returns the exit code and all output. The line is split at spaces.
func (j remoteJob) command(ctx context.Context, line, input string) (code int, output string) {
	var out, errs bytes.Buffer
	code = cli.Main(ctx, slices.Concat([]string{"ctl", "--context", jobContext}, strings.Fields(line)),
		iostreams.Streams{In: strings.NewReader(input), Out: &out, Err: &errs, LookupEnv: j.streams.LookupEnv, DialManager: j.dial})
	return code, out.String() + errs.String()
}

func (j remoteJob) mustCommand(line, input string) string {
	j.c.t.Helper()
	code, output := j.command(j.c.t.Context(), line, input)
	if code != 0 {
		j.c.t.Fatalf("%s: exit code %d: %s", line, code, output)
	}
	return output
}

// deployer returns a new operator who knows all managers.
func (c *cluster) deployer(name string, ms []*host) remoteJob {
	who := ms[0].user(name, asOperator, 0)
	for who.Managers = nil; len(who.Managers.GetManagers()) < len(ms); time.Sleep(time.Second) {
		who = ms[0].updateManagers(who)
	}
	return c.jobWith(who)
}

// endOfDeployment waits for the end of the newest deployment of the stack "s", and returns that deployment.
func (h *host) endOfDeployment() (d *controlv1.DeploymentView) {
	h.c.t.Helper()
	h.c.until(2*time.Minute, "the end of the deployment", func() bool {
		time.Sleep(time.Second)
		resp, err := h.control().ListDeployments(h.c.t.Context(), &controlv1.ListDeploymentsRequest{})
		if err != nil {
			return false
		}
		d = resp.GetDeployments()[0]
		return d.GetState() != stackRuns
	})
	return d
}

func TestTheNextLeaderContinuesADeploymentAndItsCommandSucceeds(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		rules := newStackRules(c)
		ms := c.managers(3, nil)
		ann := c.deployer("ann", ms)
		time.AfterFunc(5*time.Second, ms[0].kill)
		ann.mustCommand(deployStack, releaseFile("r1", 10*time.Second))
		c.until(time.Second, "the record", func() bool { return len(ms[1].tasks("s_web", isRunning)) == 1 })
		if d := ms[1].endOfDeployment(); d.GetState() != stackSucceeded || d.GetNumber() != 1 {
			t.Errorf("got %v, want the success of the first deployment", d)
		}
		rules.report()
	})
}

func TestTheDependentsOfANewServiceDoNotWaitForItsMonitoring(t *testing.T) {
	const chain = `
services:
  a: {image: app, environment: {V: %[1]s}%[2]s}
  b: {image: app, environment: {V: %[1]s}, depends_on: {a: {condition: service_healthy}}}
  c: {image: app, environment: {V: %[1]s}, depends_on: {b: {condition: service_healthy}}}
`
	for name, tt := range map[string]struct {
		settings    string
		monitorings int // of the first deployment
	}{
		"default settings":    {"", 1},
		"a bind mount":        {", volumes: ['/srv:/data']", 2},
		"the time on request": {", deploy: {update_config: {monitor: 5s}}", 2},
	} {
		t.Run(name, func(t *testing.T) {
			inQuickBubble(t, func(t *testing.T, c *cluster) {
				ann := c.deployer("ann", c.managers(1, nil))
				for release, want := range []int{tt.monitorings, 3} { // an update must finish
					began := time.Now()
					ann.mustCommand(deployStack, fmt.Sprintf(chain, fmt.Sprint("r", release), tt.settings))
					if took := time.Since(began); int(took/(5*time.Second)) != want {
						t.Errorf("deployment %d took %v, want %d monitoring times", release+1, took, want)
					}
				}
			})
		})
	}
}

func TestOnlyAnAdminEndsTheDeploymentOfALogin(t *testing.T) {
	type login struct {
		m   *host
		p   *platform
		who *contextstore.Context
		job remoteJob
	}
	for name, tt := range map[string]struct {
		event func(context.Context, login)
		want  modelv1.DeploymentState
	}{
		"logout": {func(_ context.Context, l login) { l.job.mustCommand("logout", "") }, stackSucceeded},
		"rule removed": {func(ctx context.Context, l login) {
			must(l.m.control().RemoveLoginRule(ctx, &controlv1.RemoveLoginRuleRequest{RequestId: requestID(), Ref: "ci", Rule: mustID(l.m.c.t, l.p.rule).String()}))
		}, stackCancelled},
		"issuer removed after a logout": {func(ctx context.Context, l login) {
			l.job.mustCommand("logout", "")
			must(l.m.control().RemoveIssuer(ctx, &controlv1.RemoveIssuerRequest{RequestId: requestID(), Ref: "ci"}))
		}, stackCancelled},
		"user removed": {func(ctx context.Context, l login) {
			must(l.m.control().RemoveUser(ctx, &controlv1.RemoveUserRequest{RequestId: requestID(), Ref: l.who.Credential.Identity.Name}))
		}, stackCancelled},
		"logins ended after a logout": {func(ctx context.Context, l login) {
			l.job.mustCommand("logout", "")
			must(l.m.control().EndLogins(ctx, &controlv1.EndLoginsRequest{Subject: "job"}))
		}, stackCancelled},
		"logins of another subject ended": {func(ctx context.Context, l login) {
			must(l.m.control().EndLogins(ctx, &controlv1.EndLoginsRequest{Subject: "other"}))
		}, stackSucceeded},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				l := login{m: c.managers(1, nil)[0]}
				l.p = l.m.addPlatform(asOperator)
				l.who = must(l.p.tryLogin())
				l.job = c.jobWith(l.who)
				l.job.mustCommand(strings.Replace(deployStack, "--quiet", "--detach", 1), releaseFile("r1", 10*time.Second))
				tt.event(t.Context(), l)
				time.Sleep(20 * time.Second)
				d, hasAPI := l.m.endOfDeployment(), len(l.m.tasks("s_api", every)) > 0
				if d.GetState() != tt.want || hasAPI != (tt.want == stackSucceeded) {
					t.Errorf("got %v, and tasks of api: %t; want %v", d, hasAPI, tt.want)
				}
			})
		})
	}
}
