package cli_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/backupspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var recoveryID = clitest.ID("condemnation")

var compromisedNodes = []*modelv1.Condemned{{Node: clitest.ID("dev02"), Name: "dev02", Remove: true}}

// activeRecovery returns a view of a compromise recovery of dev02 at one step.
func activeRecovery(step modelv1.CondemnationStep, rotation *controlv1.RootView) *controlv1.RootView {
	v := rotation
	if v == nil {
		v = &controlv1.RootView{Certificates: [][]byte{[]byte("root")}, Now: clitest.Epoch.UnixNano()}
	}
	v.Condemnation = &modelv1.Condemnation{Id: recoveryID, Nodes: compromisedNodes, Step: step, By: "uid:0", StartedAt: clitest.Epoch.UnixNano(),
		Relocked: step == modelv1.CondemnationStep_CONDEMNATION_STEP_ROOT}
	return v
}

// finishedRecovery returns a view of the finished recovery.
func finishedRecovery(left ...*modelv1.RootStraggler) *controlv1.RootView {
	return &controlv1.RootView{Certificates: [][]byte{[]byte("next")}, Now: clitest.Epoch.UnixNano(), Condemned: &modelv1.CondemnationEnd{
		Id: recoveryID, Nodes: compromisedNodes, Stragglers: left, LeftBehind: uint64(len(left)), Relocked: true}}
}

const (
	stepOut  = modelv1.CondemnationStep_CONDEMNATION_STEP_OUT
	stepKey  = modelv1.CondemnationStep_CONDEMNATION_STEP_DATA_KEY
	stepRoot = modelv1.CondemnationStep_CONDEMNATION_STEP_ROOT
)

func withAutolock(s *clitest.Swarm) *clitest.Swarm {
	s.Cluster.Cluster.Spec.Autolock = true
	return s
}

func TestCompromisedWithoutForcePrintsEffects(t *testing.T) {
	t.Parallel()
	s := withAutolock(withRootViews(finishedRotation(done)))
	r := clitest.Run(t, s, "node", "rm", "--compromised", "dev02")
	check(t, r, 1, "", "ctl: nothing was changed. dev02 would be removed from the swarm; the default join tokens would be revoked, without new ones until the root is replaced; "+
		"the data key, the unlock key and the root would be replaced; nodes and users that do not renew their certificates within 10m0s after that would lose access",
		"ctl: hint: to confirm, run: ctl node rm --compromised --force dev02\n")
	if len(s.Root.CompromisedRequests) > 0 {
		t.Error("the command sent the request without --force")
	}
	check(t, clitest.Run(t, s, "node", "demote", "--compromised", "--deadline", "1h", "--on-straggler", "wait", "dev02"), 1, "",
		"dev02 would be made a worker", "with a deadline of 1h0m0s", "ctl node demote --compromised --force dev02")
	// If the recovery is already in progress, the command follows it without
	// confirmation.
	s = withRootViews(activeRecovery(stepKey, nil), finishedRecovery())
	s.Root.Joined = true
	check(t, clitest.Run(t, s, "node", "demote", "--compromised", "--quiet", "dev02"), 0, "")
}

func TestCompromisedShowsUnlockKeyOnce(t *testing.T) {
	t.Parallel()
	views := func() []*controlv1.RootView {
		return []*controlv1.RootView{activeRecovery(stepOut, nil), activeRecovery(stepKey, nil), activeRecovery(stepRoot, rotating(inRenew, 1, downNode)), finishedRecovery()}
	}
	s := withAutolock(withRootViews(views()...))
	r := clitest.Run(t, s, "node", "rm", "--compromised", "--force", "--deadline", "1h", "dev02", "dev03")
	check(t, r, 0, "All keys and tokens that dev02 knew were replaced.\n", "compromised manager dev02: removing it from the managers\n", "compromised manager dev02: replacing the data key\n",
		"compromised manager dev02: unlock key replaced, replacing the root\n", "  renewed certificates: 1/4\n", `save a new one with "ctl swarm backup"`)
	if n := strings.Count(r.Out+r.Err, "SKEPKEY-1-"); n != 1 || !strings.Contains(r.Out, "    SKEPKEY-1-") {
		t.Errorf("the unlock key is shown %d times, want once:\n%s%s", n, r.Out, r.Err)
	}
	if q := s.Root.CompromisedRequests; len(q) != 2 || q[0].GetRef() != "dev02" || !q[0].GetRemove() || q[0].GetDeadline() != int64(time.Hour) || q[1].GetRef() != "dev03" {
		t.Errorf("got request %v", q)
	}
	for _, args := range [][]string{{"--quiet"}, {"--format", "json"}, {"--detach"}} {
		r := clitest.Run(t, withAutolock(withRootViews(views()...)), append([]string{"node", "demote", "--compromised", "--force", "dev02"}, args...)...)
		if r.Code != 0 || strings.Contains(r.Out+r.Err, "SKEPKEY-1-") {
			t.Errorf("%v: exit %d, want 0 and no unlock key:\n%s%s", args, r.Code, r.Out, r.Err)
		}
		if args[0] == "--detach" {
			check(t, r, 0, "The keys and tokens that dev02 knew are being replaced in the background; show the progress with: ctl node demote --compromised dev02\n", `"ctl swarm unlock-key" shows the new one`)
		}
	}
}

func TestCompromisedListsTheSecretsToRotate(t *testing.T) {
	t.Parallel()
	s := withRootViews(activeRecovery(stepOut, nil), finishedRecovery(downNode))
	const none = "could read these secrets"
	if r := clitest.Run(t, s, "node", "rm", "--compromised", "--force", "dev02"); r.Code != 4 || strings.Contains(r.Out, none) {
		t.Errorf("without secrets: exit %d, printed %q", r.Code, r.Out)
	}
	ended := finishedRecovery(downNode)
	ended.Condemned.EndedAt = clitest.Epoch.UnixNano()
	s = withRootViews(activeRecovery(stepOut, nil), ended)
	for name, created := range map[string]time.Duration{"key10": -time.Hour, "key9": -time.Hour, "later": time.Hour} {
		s.Files = append(s.Files, &modelv1.File{Id: clitest.ID(name), Kind: modelv1.FileKind_FILE_KIND_SECRET, Spec: &modelv1.FileSpec{Name: name},
			Meta: &modelv1.Meta{CreatedAt: clitest.Epoch.Add(created).UnixNano()}})
	}
	r := clitest.Run(t, s, "node", "rm", "--compromised", "--force", "dev02")
	check(t, r, 4, "dev02 could read these secrets of services. Change the passwords and keys in them, then run:\n"+
		"    ctl secret rotate key9 FILE\n    ctl secret rotate key10 FILE\n")
	if strings.Contains(r.Out, "later") {
		t.Errorf("printed a secret that the manager could not read: %s", r.Out)
	}
}

func TestCompromisedAdvisesNoRotationForTheSecretsOfBackups(t *testing.T) {
	t.Parallel()
	s := withAutolock(withRootViews(activeRecovery(stepOut, nil), finishedRecovery()))
	s.Cluster.Cluster.Spec.Backup = &modelv1.BackupSchedule{Repository: "s3:host/swarm", Login: backupspec.SwarmLogin}
	for _, name := range []string{"db-key", "db-login", "files-key", "shared", backupspec.SwarmLogin} {
		s.Files = append(s.Files, &modelv1.File{Id: clitest.ID(name), Kind: modelv1.FileKind_FILE_KIND_SECRET, Spec: &modelv1.FileSpec{Name: name}})
	}
	add := func(name, image, password, login string) {
		s.Services = append(s.Services, &controlv1.ServiceView{
			Service: &modelv1.Service{Id: clitest.ID(name), Spec: &modelv1.ServiceSpec{Name: name}},
			Template: &modelv1.TaskTemplate{
				Secrets: []*modelv1.FileReference{{Name: password, Target: backupspec.PasswordFile}, {Name: login, Target: backupspec.LoginFile}},
				Container: &modelv1.ContainerSpec{
					Image: image, Args: backupspec.Task{Action: backupspec.Save, Repository: "s3:host/volumes"}.Args(),
					Mounts: []*modelv1.Mount{{Target: backupspec.TempDir}, {Source: "data", Target: "/data/data"}},
				},
			},
		})
	}
	add("db-backup", backupspec.Image, "db-key", "db-login")
	add("files-backup", backupspec.Image, "files-key", "shared")
	add("web", "alpine", "shared", "shared")
	const flags = " --repository NEW_LOCATION --login-file FILE --key-file NEW_KEY data\n"
	const want = "a new location, then run:\n    ctl volume backup create --name db" + flags + "    ctl volume backup create --name files" + flags +
		"dev02 could read these secrets of services. Change the passwords and keys in them, then run:\n" +
		"    ctl secret rotate shared FILE\n    ctl swarm update --backup-login-file FILE\n"
	if r := clitest.Run(t, s, "node", "rm", "--compromised", "--force", "dev02"); r.Code != 0 || !strings.HasSuffix(r.Out, want) {
		t.Errorf("got exit %d and\n%s%s\nwant the end\n%s", r.Code, r.Out, r.Err, want)
	}
}

func TestCompromisedExitCodes(t *testing.T) {
	t.Parallel()
	late := rotating(inRenew, 3, downNode)
	late.Now = late.GetRotation().GetDeadline() - int64(10*time.Millisecond)
	other := finishedRecovery()
	other.Condemned.Id = clitest.ID("other")
	for name, tt := range map[string]struct {
		last *controlv1.RootView
		code int
		want string
		step string
	}{
		"done":            {finishedRecovery(), 0, "", "done"},
		"not all renewed": {finishedRecovery(downNode), 4, "all keys and tokens that dev02 knew were replaced, but these nodes or users have not renewed (1): node dev10: down since", "left-behind"},
		"deadline passed": {activeRecovery(stepRoot, late), 5, "the root that dev02 knew stays trusted for these nodes or users (1): node dev10", "root"},
		"forgotten":       {other, 1, "its result is no longer stored", "out"},
	} {
		r := clitest.Run(t, withRootViews(activeRecovery(stepOut, nil), tt.last), "node", "rm", "--compromised", "--force", "--format", "json", "dev02")
		check(t, r, tt.code, "", tt.want)
		var got map[string]any
		lines := strings.Split(strings.TrimSpace(r.Out), "\n")
		if err := json.Unmarshal([]byte(lines[len(lines)-1]), &got); err != nil || got["step"] != tt.step {
			t.Errorf("%s: the last line is %q (%v), want step %s", name, lines[len(lines)-1], err, tt.step)
		}
	}
}

func TestCompromisedFlags(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"rm --deadline 1h dev02":                              "node rm: --deadline requires --compromised",
		"demote --on-straggler wait dev02":                    "node demote: --on-straggler requires --compromised",
		"demote --compromised --on-straggler shoot dev02":     `--on-straggler "shoot": want wait or quarantine`,
		"demote --compromised --deadline -1h --force dev02":   "must be greater than 0",
		"rm --compromised --format yaml dev02":                "--format yaml: want json",
		"rm --compromised":                                    "node rm: no node given",
		"rm --compromised --force --timeout 0s --quiet dev02": "--timeout 0s: must be greater than 0",
	} {
		check(t, clitest.Run(t, clitest.ThreeManagers(), append([]string{"node"}, strings.Fields(args)...)...), 2, "", want)
	}
	r := clitest.Run(t, withRootViews(activeRecovery(stepKey, nil)), "swarm", "ca")
	check(t, r, 0, clitest.PEM([]byte("root")), "ctl: warning: dev02 may be compromised, and the keys and tokens that it knew are being replaced (data-key)")
}
