package cli_test

import (
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withCA is a swarm with certificates, the managers dev01 to dev03 and the worker dev04.
var withCA = clitest.Config{CA: true, Managers: 3, Nodes: 4}

// shows runs a command line that must succeed, and checks that its output and its standard error contain the texts.
func shows(s *clitest.Swarm, line, out string, stderr ...string) {
	s.Helper()
	if r := s.Want(line, 0, stderr...); !strings.Contains(r.Out, out) {
		s.Errorf("%s: want the output %q, got %v", line, out, r)
	}
}

// showsWords is shows for an output in which each run of spaces and line ends counts as one space.
func showsWords(s *clitest.Swarm, line, words string) {
	s.Helper()
	if out := s.Ctl(line); !strings.Contains(strings.Join(strings.Fields(out), " "), words) {
		s.Errorf("%s: want the words %q, got\n%s", line, words, out)
	}
}

// beforeEpoch returns the time d before the start of a swarm, in Unix nanoseconds.
func beforeEpoch(d time.Duration) int64 { return clitest.Epoch.Add(-d).UnixNano() }

// editCluster changes the stored record of the swarm.
func editCluster(s *clitest.Swarm, change func(*modelv1.Cluster)) {
	s.Helper()
	_, err := s.DB.Update(s.Context(), nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		change(c)
		return tx.PutCluster(c)
	})
	if err != nil {
		s.Fatal(err)
	}
}
