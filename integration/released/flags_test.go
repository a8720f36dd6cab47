package released

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/testenv"
)

// A flag is a line of flags.tsv: a command alone, or a command with a flag.
type flag struct {
	command, name string
	valued        bool
}

// unknown is a flag that no command has.
const unknown = "--no-such-flag"

// check returns an error unless the current commands accept f. It passes the flag, then
// an unknown flag, then --help, so that no command runs. A flag with a value takes the
// unknown flag as its value, and ctl prints the help. After a flag without a value, ctl
// refuses the unknown one.
func (f flag) check(t *testing.T) error {
	t.Helper()
	line := strings.Fields(f.command)[1:]
	help := f.name == "" || f.name == "--help" || f.name == "-h"
	if !help {
		line = append(line, f.name, unknown)
	}
	r := clitest.RunWithoutDaemon(t, iostreams.Streams{}, append(line, "--help")...)
	switch {
	case r.Code == 0 && (help || f.valued):
		return nil
	case r.Code == 0:
		return fmt.Errorf("%s %s needs a value, the released flag took none", f.command, f.name)
	case !strings.Contains(r.Err, unknown):
		return fmt.Errorf("%s %s is not accepted: %s", f.command, f.name, r.Err)
	case f.valued:
		return fmt.Errorf("%s %s takes no value, the released flag took one", f.command, f.name)
	}
	return nil
}

func TestEveryCommandAndFlagIsAccepted(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rows := previousRelease(t).table(3, "flags.tsv")
	removed := map[[2]string]bool{}
	for _, row := range (release{t, "testdata"}).table(3, "removed-flags.tsv") {
		removed[[2]string{row[0], row[1]}] = true
	}
	for _, row := range rows {
		err, key := (flag{row[0], row[1], row[2] == "value"}).check(t), [2]string{row[0], row[1]}
		switch {
		case err != nil && removed[key]:
			delete(removed, key)
		case err != nil:
			t.Error(err)
		}
	}
	for key := range removed {
		t.Errorf("removed-flags.tsv lists %s %s, which ctl accepts or the previous release did not have", key[0], key[1])
	}
	if len(rows) < 1100 {
		t.Errorf("checked %d flags, want at least 1100", len(rows))
	}
}

func TestChangedFlagsAreReported(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		flag
		want string
	}{
		{flag{"ctl service create", "--replicas", true}, ""},
		{flag{"ctl service create", "--detach", false}, ""},
		{flag{"ctl service create", "--copies", true}, "ctl service create --copies is not accepted"},
		{flag{"ctl service make", "", false}, "is not accepted"},
		{flag{"ctl service create", "--replicas", false}, "needs a value"},
		{flag{"ctl service create", "--detach", true}, "takes no value"},
	} {
		err := tt.check(t)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v, want %q", tt.flag, err, tt.want)
		}
	}
}
