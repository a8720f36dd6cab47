package released

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/hostreport"
)

// TestAHostReportKeepsKeysAndValues reads a released report as "ctl machine" does, and encodes it as "ctl host check" does. The
// test does not run that command, whose result depends on the machine.
func TestAHostReportKeepsKeysAndValues(t *testing.T) {
	eachRelease(t, func(r release) {
		if !r.has("made", "host-check.json") {
			return // the release did not have the command
		}
		was := r.read("made", "host-check.json")
		var report hostreport.Report
		if err := json.Unmarshal(was, &report); err != nil {
			r.Fatal(err)
		}
		if len(hostreport.Problems(report.Checks)) == 0 {
			r.Errorf("found no problem in %s", was)
		}
		now, err := json.Marshal(report)
		if err != nil {
			r.Fatal(err)
		}
		for _, fault := range (paths{}).differences(parseJSON(r.T, was), parseJSON(r.T, now), "") {
			r.Errorf("ctl host check: %s", fault)
		}
	})
}

// TestTheBackupsInABucketAreListed runs "ctl swarm backup ls" on a bucket with the names that a release gave its backups.
func TestTheBackupsInABucketAreListed(t *testing.T) {
	eachRelease(t, func(r release) {
		if !r.has("made", "swarm-backups.txt") {
			return // the release did not upload backups
		}
		want := string(r.read("made", "swarm-backups.txt"))
		var contents strings.Builder
		for name := range strings.FieldsSeq(want) {
			fmt.Fprintf(&contents, "<Contents><Key>%s</Key></Contents>", name)
		}
		bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, "<ListBucketResult>%s</ListBucketResult>", &contents)
		}))
		defer bucket.Close()
		login := filepath.Join(r.TempDir(), "bucket.env")
		if err := os.WriteFile(login, []byte("AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=unused\n"), 0o600); err != nil {
			r.Fatal(err)
		}
		got := clitest.RunWithoutDaemon(r.T, iostreams.Streams{}, "swarm", "backup", "ls", "--repository", "s3:"+bucket.URL+"/backups", "--login-file", login)
		if got.Code != 0 || got.Out != want || want == "" {
			r.Errorf("ctl swarm backup ls: exit code %d, output %q, want %q and at least one name: %s", got.Code, got.Out, want, got.Err)
		}
	})
}
