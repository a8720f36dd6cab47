package cli_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/filespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withPage returns the command line that deploys web with the config page, whose data is v.
func (s stackSwarm) withPage(v string, flags ...string) string {
	return s.file("services: {web: {image: 'app:1', configs: [page]}}\nconfigs: {page: {content: '"+v+"'}}", flags...)
}

func TestTheHistoryShowsWhoHasChangedWhat(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		ann := s.Client("ann", modelv1.UserRole_USER_ROLE_OPERATOR)
		for _, v := range []string{"1", "2"} {
			s.Registry.Push("app:1", clitest.Image{Digest: digestOf(v)})
			check(t, runAs(ann, s.withPage(v, "-m commit-"+v)), 0, "")
		}
		got := s.history("{{.Number}} {{.User}} {{.Message}} {{.State}} {{.Changes}} {{.Images}} {{.Configs}}")
		want := []string{
			"1 ann commit-1 succeeded +network:default +config:page +web map[s_web:docker.io/library/app:1@" + digestOf("1") + "] map[s_page:1]",
			"2 ann commit-2 succeeded ~config:page ~web map[s_web:docker.io/library/app:1@" + digestOf("2") + "] map[s_page:2]",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got  %q\nwant %q", got, want)
		}
		shows(s.Swarm, "stack history s 1", "Started:    2026-03-01T12:00:00Z")
		showsWords(s.Swarm, "stack history s 2", "~ service s_web ~ configs.s_page: version 1 -> version 2 ~ image:")
		shows(s.Swarm, "stack history --format json s 2", `"service s_web":["~ configs.s_page: version 1 -`)
		s.Want("stack history s 3", 1, "does not have deployment 3")
		s.Want("stack history other", 1, "nothing found in stack: other")
	})
}

func TestTheHistoryKeepsTenDeploymentsAndOnlyTheirConfigs(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		for i := range 13 {
			s.Ctl(s.withPage(fmt.Sprint(i + 1)))
		}
		time.Sleep(time.Minute)
		if got := strings.Join(s.history("{{.Number}}"), " "); got != "4 5 6 7 8 9 10 11 12 13" {
			t.Errorf("got the deployments %s, want the last ten", got)
		}
		if n := len(slices.Collect(s.Snapshot().Files(modelv1.FileKind_FILE_KIND_CONFIG))); n != 10 {
			t.Errorf("the swarm has %d versions of the config, want 10", n)
		}
		s.Ctl("stack rollback s 4") // its own record takes the place of 4
		s.wantFiles("s_web", "4")
	})
}

func TestNeitherFailuresNorRepetitionsPushTheWayBackOutOfTheHistory(t *testing.T) {
	t.Parallel()
	for program, code := range map[string]int{"crash": 1, "complete": 0} {
		t.Run(program, func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				s.Ctl(s.release("1"))
				for range 12 {
					s.Want(s.file(releaseText("2", program, "")), code)
				}
				if got := s.history("{{.Number}}"); len(got) != 10 || got[0] != "1" {
					t.Errorf("got the deployments %v, want ten with the first", got)
				}
				s.Want("stack rollback s", 0, "returns to deployment 1")
				s.wantRelease("s_web", "1")
			})
		})
	}
}

// confidential returns the command line that deploys a variable, the password of a volume and a secret. Their values end with v.
func (s stackSwarm) confidential(v, program string, flags ...string) string {
	return s.DeployFiles(map[string]string{"key": "hush-secret-" + v, "stack.yml": `services:
  web: {image: r.test/app, command: [` + program + `], environment: [KEY=hush-variable-` + v + `], secrets: [key], volumes: ["data:/data"]}
secrets: {key: {file: ./key}}
volumes: {data: {driver_opts: {type: cifs, device: //files/data, o: "username=a,password=hush-volume-` + v + `"}}}
`}) + " " + strings.Join(flags, " ")
}

func TestTheHistoryHasNothingConfidential(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	if err := os.WriteFile(filepath.Join(os.Getenv("DOCKER_CONFIG"), "config.json"), []byte(`{"auths":{"r.test":{"username":"bee","password":"hush-login"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.InSwarm(t, clitest.Config{CA: true}, func(swarm *clitest.Swarm) {
		s := stackSwarm{swarm}
		wantNone := func(m proto.Message, words ...string) {
			data, _ := proto.Marshal(m)
			for _, word := range words {
				if bytes.Contains(data, []byte(word)) {
					t.Errorf("a %T has %q: %v", m, word, m)
				}
			}
		}
		clitest.OnAnswer(swarm, func(m proto.Message) error {
			if progress, is := m.(*controlv1.AwaitDeploymentResponse); is { // an operator may see the variables of the services
				wantNone(progress, "hush-secret", "hush-volume", "hush-login")
				m = progress.GetDeployment()
			}
			if name := string(m.ProtoReflect().Descriptor().Name()); strings.Contains(name, "Stack") || strings.Contains(name, "Deployment") || strings.Contains(name, "Audit") {
				wantNone(m, "hush-")
			}
			return nil
		})
		const flags = "--with-registry-auth --update-secrets"
		s.Ctl(s.confidential("1", "serve", flags))
		if auths := s.Snapshot().ServiceByName("s_web").GetRegistryAuths(); len(auths) != 1 {
			t.Fatalf("the service has %d logins, want 1", len(auths))
		}
		s.Ctl(asDiff(s.confidential("2", "serve", flags)))
		s.Want(s.confidential("2", "crash", flags), 1)
		s.Ctl(s.confidential("3", "hang", flags, "-d"))
		s.Ctl(s.confidential("4", "hang", flags, "-d"))
		s.Ctl("stack cancel s")
		s.Ctl("stack rollback --with-registry-auth s")
		s.wantStates("succeeded", "failed", "replaced", "cancelled", "succeeded")
		s.Ctl("stack ls")
		s.Ctl("audit ls")
		for d := range s.Snapshot().Deployments() {
			s.Ctl(fmt.Sprint("stack history s ", d.GetNumber()))
			wantNone(d, "hush-secret", "hush-volume", "hush-login")
		}
		if got := s.volumeOptions(); got != "username=a,password=hush-volume-4" {
			t.Errorf("after the rollback the volume has the options %q, want the present password", got)
		}
	})
}

// volumeOptions returns the stored options of the first mount of web.
func (s stackSwarm) volumeOptions() string {
	snap := s.Snapshot()
	return snap.Revision(serviceID(s.Swarm, "s_web"), snap.ServiceByName("s_web").GetTarget()).GetTemplate().GetContainer().GetMounts()[0].GetVolumeOptions()["o"]
}

// withConfigs returns the command line that deploys a service that never converges, and n configs of the largest size.
func (s stackSwarm) withConfigs(stack string, n int) string {
	files := map[string]string{"stack.yml": "services: {web: {image: app, command: [hang]}}\nconfigs:\n", "data": strings.Repeat("x", filespec.MaxConfigBytes)}
	for i := range n {
		files["stack.yml"] += fmt.Sprintf("  c%d: {file: ./data}\n", i)
	}
	return strings.TrimSuffix(s.DeployFiles(files), " s") + " -d " + stack
}

func TestADeploymentThatIsTooLargeIsRefusedAndChangesNothing(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Want(s.withConfigs("s", 16), 1, "more than 15 MiB", "external: true")
		s.Want(s.release("1", "-m", strings.Repeat("x", 501)), 1, "at most 500")
		var large []string
		for i := range 100 {
			large = append(large, fmt.Sprintf("w%d: {image: app, env_file: [large.env]}", i))
		}
		s.Want(s.DeployFiles(map[string]string{"stack.yml": "services:\n  " + strings.Join(large, "\n  "), "large.env": "A=" + strings.Repeat("x", 50<<10)}), 1, "at most 4096", "split the stack")
		many := &controlv1.WantedStack{Name: "s", Networks: slices.Repeat([]*modelv1.StackNetwork{{}}, 5001)}
		if _, err := s.DiffStack(s.Ctx(), &controlv1.DiffStackRequest{Stack: many}); err == nil || !strings.Contains(err.Error(), "at most 5000") {
			t.Errorf("5001 networks: got %v, want the limit", err)
		}
		if snap := s.Snapshot(); snap.NetworkByName("s_default") != nil || len(slices.Collect(snap.Deployments())) > 0 {
			t.Error("a refused deployment has left a network or a record")
		}
	})
}

func TestTheDeploymentsOfATeamCountAgainstItsBound(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl("team create --stack a --stack b --stack c --limit-files 100m shop")
		s.Ctl(s.withConfigs("a", 12))
		s.Ctl(s.withConfigs("b", 12))
		s.Want(s.withConfigs("c", 12), 1, "the running deployments of team shop would have more than 32 MiB")
		s.Ctl(s.withConfigs("other", 12))
		s.Ctl("stack cancel a")
		s.Ctl(s.withConfigs("c", 12))
		var got []string
		for d := range s.Snapshot().Deployments() {
			got = append(got, d.GetStack())
		}
		if slices.Sort(got); !slices.Equal(got, []string{"b", "c", "other"}) {
			t.Errorf("got deployments of %v, want that the ended one has made room", got)
		}
	})
}
