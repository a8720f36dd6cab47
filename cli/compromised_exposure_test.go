package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func useExternalCA(s *clitest.Swarm, key string) {
	editCluster(s, func(c *modelv1.Cluster) {
		c.Root.Key, c.Root.External = nil, []*modelv1.ExternalCA{{Url: "https://ca.example", AuthKey: []byte(key)}}
	})
}

func wantNone(s *clitest.Swarm, r clitest.Result, texts ...string) {
	s.Helper()
	for _, text := range texts {
		if strings.Contains(r.Out+r.Err, text) {
			s.Errorf("got %v, want no %q", r, text)
		}
	}
}

func TestCompromisedSaysThatAnExternalCAIsStillExposed(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.Ctl("swarm update --autolock")
		useExternalCA(s, "stolen key")
		wantNone(s, s.Want("node rm --compromised dev02", 1, "the root and the authentication key of the external CA would not be replaced"), "root would be replaced")
		r := s.Want("node rm --compromised --force dev02", 4, "dev02 can still get any certificate from the external CA at https://ca.example (its authentication key has not changed)")
		check(s.T, r, 4, "SKEPKEY-1-")
		check(s.T, r, 4, "    ctl swarm update --external-ca protocol=cfssl,url=https://ca.example,authkey=NEW_KEY_FILE\n")
		wantNone(s, r, "All keys", "previous root", "replacing the root", "stolen key")
		if !strings.Contains(s.RunLine("swarm check").Out, "a compromised manager knows its authentication key") {
			s.Error("swarm check does not report the CA")
		}
		useExternalCA(s, "new key")
		wantNone(s, s.RunLine("swarm check"), "knows its authentication key")
		// A worker has never had the key.
		check(s.T, s.RunLine("node rm --compromised --force dev04"), 0, "All keys and tokens that dev04 knew were replaced.")
		useExternalCA(s, "")
		r = s.RunLine("node demote --compromised --force --format json dev03")
		check(s.T, r, 4, `"step":"exposed"`)
		check(s.T, r, 4, `"root_kept":true,"exposed_external_cas":[{"url":"https://ca.example","without_key":true}]`)
	})
}

func TestCompromisedSaysBelowLevel7ThatNoCheckRemindsOfTheExternalCA(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true, Managers: 3, Nodes: 4, Previous: true}, func(s *clitest.Swarm) {
		useExternalCA(s, "stolen key")
		wantNone(s, s.Want("node rm --compromised --force dev02", 4, "can still get any certificate", "does not remind you"), "All keys", "previous root")
	})
}

// giveSecretsToWorker lets dev04 receive the secrets db and api for a service that no longer exists, and rotates api.
func giveSecretsToWorker(s *clitest.Swarm) {
	for _, name := range []string{"db", "api", "other"} {
		s.Ctl("secret create " + name + " - <data of " + name)
	}
	s.Ctl("service create --name web --secret db --secret api --constraint node.hostname==dev04 nginx")
	s.Ctl("service rm web")
	s.Await("the removal of the service", func() bool { return s.RunLine("service inspect web").Code != 0 })
	s.Ctl("secret rotate api - <new")
}

func TestRemovingAWorkerListsTheSecretsThatItHasReceived(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--force", "--force --compromised"} {
		clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
			giveSecretsToWorker(s)
			r := s.RunLine("node rm dev04 " + flags)
			if want := "dev04 could read these secrets of services. Change the passwords and keys in them, then run:\n    ctl secret rotate db FILE\n"; r.Code != 0 || !strings.Contains(r.Out+r.Err, want) {
				s.Errorf("%s: got %v, want %q", flags, r, want)
			}
			wantNone(s, r, "rotate api", "rotate other", "incomplete")
			if flags == "--force" {
				check(s.T, s.RunLine("audit ls"), 0, "exposed secret db, version 1\n")
				if r.Out != "dev04\n" {
					s.Errorf("standard output is %q, want only the node", r.Out)
				}
			}
		})
	}
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		giveSecretsToWorker(s)
		check(s.T, s.RunLine("node rm --compromised --force --format json dev04"), 0, `"secrets":[{"name":"db","version":1,"previous":false}]`)
	})
}

func TestRemovingAWorkerSaysWhatTheSwarmDoesNotKnow(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Previous: true}, func(s *clitest.Swarm) {
		s.Ctl("secret create db - <a")
		s.Want("node rm --force dev03", 0, "The record of dev03 is incomplete", "dev03 may also have received these secrets of services", "ctl secret rotate db FILE")
	})
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		s.Ctl("secret create db - <a")
		s.Ctl("node demote dev03")
		s.Want("node rm --force dev03", 0, "dev03 has been a manager", "ctl secret rotate db FILE")
	})
}
