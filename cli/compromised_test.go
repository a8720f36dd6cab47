package cli_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/control/swarmtest"
)

func TestCompromisedWithoutForcePrintsEffects(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.Ctl("swarm update --autolock")
		s.Want("node rm --compromised dev02", 1, "ctl: nothing was changed. dev02 would be removed from the swarm; the default join tokens would be revoked, without new ones until the root is replaced; "+
			"the data key, the unlock key and the root would be replaced; nodes and users that do not renew their certificates within 10m0s after that would lose access",
			"ctl: hint: to confirm, run: ctl node rm --compromised --force dev02\n")
		s.Want("node demote --compromised --deadline 1h --on-straggler wait dev02", 1, "dev02 would be made a worker", "with a deadline of 1h0m0s", "ctl node demote --compromised --force --deadline 1h0m0s --on-straggler wait dev02")
		if c := s.Snapshot().Cluster(); c.GetCondemnation() != nil || c.GetCondemned() != nil {
			s.Error("the command has begun the recovery without --force")
		}
		// If the recovery is already in progress, the command follows it without confirmation.
		s.Ctl("node demote --compromised --force --detach dev02")
		s.Ctl("node demote --compromised --quiet dev02")
	})
}

func TestCompromisedWithoutForceSaysThatARecoveryHasEnded(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.Want("node rm --compromised dev99", 1, "node dev99 not found")
		s.Client("ann", modelv1.UserRole_USER_ROLE_VIEWER)
		s.Want("node demote --compromised --force dev03", 4)
		s.Want("node demote --compromised dev03", 1, "a recovery from dev03 ended at 2026-", "lost access: user ann: certificate of the previous root\n", "nothing was changed")
		s.Ctl("node rm --compromised --force dev03")
		s.Want("node rm --compromised dev03", 1, "a recovery from dev03 ended at 2026-", "node dev03 not found")
		wantNone(s, s.Want("node rm --compromised dev02", 1), "ended at")
	})
}

func TestCompromisedWithoutForceChangesNothingDuringARecovery(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true, Managers: 5, Nodes: 6}, func(s *clitest.Swarm) {
		s.PowerOff(6)
		s.Ctl("node demote --compromised --force --detach dev03")
		s.Ctl("node rm --compromised --force --detach dev02")
		s.Await("the removal", func() bool { return s.Snapshot().Node(swarmtest.Num(2)) == nil })
		s.Ctl("node rm --compromised --detach dev02")
		s.Want("node rm --compromised --detach dev03", 1, "nothing was changed")
		s.Want("node demote --compromised --detach --deadline 1m dev03", 1, "nothing was changed", "--force --deadline 1m0s dev03")
		s.Describe(4, func(d *modelv1.NodeDescription) { d.Hostname = "dev02" })
		s.Want("node rm --compromised --detach dev02", 1, "nothing was changed")
		if q := clitest.Requests[*controlv1.CondemnNodeRequest](s); len(q) != 2 {
			s.Errorf("got the requests %v, want only the two with --force", q)
		}
	})
}

func TestCompromisedShowsTheUnlockKeyAlsoIfANodeIsLeftBehind(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.Ctl("swarm update --autolock")
		s.PowerOff(4)
		r := s.RunLine("node rm --compromised --force --deadline 1m dev02")
		check(s.T, r, 4, "    "+s.Ctl("swarm unlock-key -q"), "hint: join these nodes again")
	})
}

func TestCompromisedShowsUnlockKeyOnce(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true, Managers: 5, Nodes: 6}, func(s *clitest.Swarm) {
		s.Ctl("swarm update --autolock")
		powerOffFor(s, 6, 10*time.Second)
		r := s.Want("node rm --compromised --force --deadline 1h dev02 dev03", 0, "compromised nodes dev02, dev03: ending the access to the keys\n",
			": replacing the data key\n", ": unlock key replaced, replacing the root\n", "  renewed certificates: 3/4\n", `save a new one with "ctl swarm backup"`)
		check(s.T, r, 0, "All keys and tokens that dev02, dev03 knew were replaced.\n")
		if n := strings.Count(r.Out+r.Err, "SKEPKEY-1-"); n != 1 || !strings.Contains(r.Out, "    "+s.Ctl("swarm unlock-key -q")) {
			s.Errorf("the unlock key is shown %d times, want the new one once: %v", n, r)
		}
		if q := clitest.Requests[*controlv1.CondemnNodeRequest](s); len(q) != 2 || q[0].GetDeadline() != int64(time.Hour) || s.Ctl("node ls --format {{.Hostname}}") != "dev01\ndev04\ndev05\ndev06\n" {
			s.Errorf("got the requests %v, want the removal of both nodes with the deadline", q)
		}
	})
	for _, flags := range []string{"--quiet", "--format json", "--detach"} {
		clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
			s.Ctl("swarm update --autolock")
			r := s.Want("node demote --compromised --force dev02 "+flags, 0)
			if strings.Contains(r.Out+r.Err, "SKEPKEY-1-") {
				s.Errorf("%s: want no unlock key, got %v", flags, r)
			}
			if flags == "--detach" {
				check(s.T, r, 0, "The keys and tokens that dev02 knew are being replaced in the background; show the progress with: ctl node demote --compromised dev02\n", `"ctl swarm unlock-key" shows the new one`)
			}
		})
	}
}

func TestCompromisedListsTheSecretsToRotate(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		if r := s.Want("node rm --compromised --force dev03", 0); strings.Contains(r.Out, "could read these secrets") {
			s.Errorf("without secrets: got %v", r)
		}
		s.Ctl("secret create key10 - <a")
		s.Ctl("secret create key9 - <b")
		s.PowerOff(4)
		// This secret is created between the end of the recovery and the list.
		clitest.OnRequest(s, func(context.Context, *controlv1.ListSecretsRequest) error {
			time.Sleep(time.Second)
			s.Ctl("secret create later - <c")
			return nil
		})
		r := s.RunLine("node rm --compromised --force --deadline 1m dev02")
		check(s.T, r, 4, "dev02 could read these secrets of services. Change the passwords and keys in them, then run:\n"+
			"    ctl secret rotate key9 FILE\n    ctl secret rotate key10 FILE\n")
		if strings.Contains(r.Out, "later") {
			s.Errorf("printed a secret that the manager could not read: %s", r.Out)
		}
	})
}

func TestCompromisedAdvisesNoRotationForTheSecretsOfBackups(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		for _, name := range []string{"db-key", "db-login", "files-key", "shared", backupspec.SwarmLogin} {
			s.Ctl("secret create " + name + " - <AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b")
		}
		editCluster(s, func(c *modelv1.Cluster) {
			c.Spec.Backup = &modelv1.BackupSchedule{Repository: "s3:host/swarm", Login: backupspec.SwarmLogin}
		})
		add := func(name, image, password, login string) {
			s.Create(&controlv1.CreateServiceRequest{
				RequestId: swarmtest.NewRequestID(), Spec: &modelv1.ServiceSpec{Name: name, Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{}}, Schedule: swarmtest.Nightly()},
				Template: &modelv1.TaskTemplate{
					Secrets: []*modelv1.FileReference{{Name: password, Target: backupspec.PasswordFile}, {Name: login, Target: backupspec.LoginFile}},
					Container: &modelv1.ContainerSpec{
						Image: image, Args: backupspec.Task{Action: backupspec.Save, Repository: "s3:host/volumes"}.Args(),
						Mounts: []*modelv1.Mount{
							{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: backupspec.TempDir},
							{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data/data", VolumeSnapshot: &modelv1.VolumeSnapshot{Method: modelv1.VolumeSnapshot_METHOD_NONE}},
						},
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
		if r := s.RunLine("node rm --compromised --force dev02"); r.Code != 0 || !strings.HasSuffix(r.Out, want) {
			s.Errorf("got exit %d and\n%s%s\nwant the end\n%s", r.Code, r.Out, r.Err, want)
		}
	})
}

func TestCompromisedExitCodes(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		flags      string
		code       int
		want, step string
	}{
		"done":            {"", 0, "", "done"},
		"not all renewed": {"--deadline 1m", 4, "all keys and tokens that dev02 knew were replaced, but these nodes or users have not renewed (1): node dev04: down since", "left-behind"},
		"deadline passed": {"--deadline 1m --on-straggler wait", 5, "the root that dev02 knew stays trusted for these nodes or users (1): node dev04", "root"},
		"forgotten":       {"", 1, "its result is no longer stored", "root"},
	} {
		clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
			if tt.flags != "" {
				s.PowerOff(4)
			}
			clitest.OnAnswer(s, func(m *controlv1.WatchRootResponse) error {
				if ended := m.GetRoot().GetCondemned(); ended != nil && name == "forgotten" {
					ended.Id = swarmtest.NewRequestID() // another recovery has ended while the connection was broken
				}
				return nil
			})
			r := s.Want("node rm --compromised --force --format json dev02 "+tt.flags, tt.code, tt.want)
			var got map[string]any
			lines := strings.Split(strings.TrimSpace(r.Out), "\n")
			if err := json.Unmarshal([]byte(lines[len(lines)-1]), &got); err != nil || got["step"] != tt.step {
				s.Errorf("%s: the last line is %q (%v), want step %s", name, lines[len(lines)-1], err, tt.step)
			}
		})
	}
}

func TestCompromisedFlags(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		for args, want := range map[string]string{
			"rm --deadline 1h dev02":                              "node rm: --deadline requires --compromised",
			"demote --on-straggler wait dev02":                    "node demote: --on-straggler requires --compromised",
			"demote --compromised --on-straggler shoot dev02":     `--on-straggler "shoot": want wait or quarantine`,
			"demote --compromised --deadline -1h --force dev02":   "must be greater than 0",
			"rm --compromised --format yaml dev02":                "--format yaml: want json",
			"rm --compromised":                                    "node rm: no node given",
			"rm --compromised --force --timeout 0s --quiet dev02": "--timeout 0s: must be greater than 0",
		} {
			s.Want("node "+args, 2, want)
		}
		s.Ctl("node rm --compromised --force --detach dev02")
		s.Await("the new data key", func() bool {
			return s.Snapshot().Cluster().GetCondemnation().GetStep() == modelv1.CondemnationStep_CONDEMNATION_STEP_DATA_KEY
		})
		shows(s, "swarm ca", storedRoots(s), "ctl: warning: dev02 may be compromised, and the keys and tokens that it knew are being replaced (data-key)")
	})
}
