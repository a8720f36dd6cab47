package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/skep-project/skep/cli/stack/composefile"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/textfile"
)

// teamStackScript takes the name of a stack and the text of its file.
const teamStackScript = `exec ctl daemon --state-dir $WORK/a --run-dir $RUN/a --hostname dev01 --containerd $NORUNTIME &a&
ready $RUN/a
env ADMIN=--host=unix://$RUN/a/ctl.sock XDG_CONFIG_HOME=$WORK/config
exec ctl $ADMIN swarm init --advertise-addr $ADDR --listen-addr $ADDR
exec ctl $ADMIN team create %[1]s
exec ctl $ADMIN user create --team %[1]s --role operator -o team.ctx anna
exec ctl context create team --from team.ctx
supply %[1]s
admit %[1]s
kill -INT a
wait a
-- stand-in --
A=1
-- %[1]s.yml --
%[2]s`

// TestARefusedStackOfATeamNeedsOnlyThePrintedCommandsAndLines also deploys the files *.yml in the directory $SKEP_STACKS.
func TestARefusedStackOfATeamNeedsOnlyThePrintedCommandsAndLines(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	t.Run("own", func(t *testing.T) { deployAsTeams(t, "testdata/team-stacks") })
	if dir := os.Getenv("SKEP_STACKS"); dir != "" {
		t.Run("further", func(t *testing.T) { deployAsTeams(t, dir) })
	}
}

func deployAsTeams(t *testing.T, dir string) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.yml"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("%s has no stack files: %v", dir, err)
	}
	scripts := t.TempDir()
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		name := strings.TrimSuffix(filepath.Base(path), ".yml")
		if err := os.WriteFile(filepath.Join(scripts, name+".txtar"), fmt.Appendf(nil, teamStackScript, name, text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	runWithDaemons(t, scripts)
}

// requiredVariable matches a variable without a default, and its key if that needs a path or a duration.
var requiredVariable = regexp.MustCompile(`(device: |delay: )?\$\{\w+(:?\?[^}]*)?\}`)

// supply STACK: provides the variables, files and external networks that STACK.yml needs also without a team. The lines keep their numbers.
func supply(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: supply STACK")
	}
	path := ts.MkAbs(args[0] + ".yml")
	text := requiredVariable.ReplaceAllStringFunc(ts.ReadFile(path), func(match string) string {
		key, _, _ := strings.Cut(match, "$")
		return key + map[string]string{"device: ": "/srv/data", "delay: ": "60s", "": "app.example.com"}[key]
	})
	ts.Check(os.WriteFile(path, []byte(text), 0o600))
	file, err := composefile.Read(composefile.Options{Paths: []string{path}, ReadText: textfile.Read})
	ts.Check(err)
	project, err := file.Project(context.Background())
	ts.Check(err)
	create := func(name string) error {
		if !strings.HasPrefix(name, filepath.Dir(path)+"/") { // the test writes only to its own directory
			text = strings.ReplaceAll(text, name, "./stand-in")
			return nil
		}
		ts.Check(os.MkdirAll(filepath.Dir(name), 0o700))
		return os.WriteFile(name, []byte(ts.ReadFile("stand-in")), 0o600)
	}
	stack := stackspec.Translate(project, stackspec.Options{
		Stack: args[0], LookupEnv: file.LookupEnv,
		ReadEnvFile: func(name string, _ bool) ([]string, error) { return nil, create(name) },
		ReadData:    func(name string) ([]byte, error) { return nil, create(name) },
	})
	ts.Check(os.WriteFile(path, []byte(text), 0o600))
	for _, n := range stack.Networks {
		if n.External && !networkspec.IsReserved(n.Spec.GetName()) {
			ts.Check(ts.Exec("ctl", ts.Getenv("ADMIN"), "network", "create", n.Spec.GetName()))
		}
	}
}

var (
	printedCommand = regexp.MustCompile(`(?m): ctl (.+)$`)
	// lineToChange matches a fault with its line and its path. The path of a whole service or network is too vague.
	lineToChange = regexp.MustCompile(`: line (\d+): ((secrets|configs)\.|\w+\.[^. ]+\.)`)
)

// admit STACK: deploys STACK.yml as a team, runs the commands in the refusal as an admin, and deploys it again. Each remaining
// fault must name a line. If the file begins with "# test:", these must be the lines that end in "# change".
func admit(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: admit STACK")
	}
	stack := args[0]
	commands := printedCommand.FindAllStringSubmatch(strings.Join(deploymentFaults(ts, stack), "\n"), -1)
	for _, command := range commands {
		ts.Check(ts.Exec("sh", "-c", `ctl "$ADMIN" `+strings.Replace(command[1], " FILE", " stand-in", 1)))
	}
	var got []int
	for _, fault := range deploymentFaults(ts, stack) {
		found := lineToChange.FindStringSubmatch(fault)
		if found == nil || printedCommand.MatchString(fault) {
			ts.Fatalf("after the printed commands: got %q, want only settings to change, with their lines", fault)
		}
		line, err := strconv.Atoi(found[1])
		ts.Check(err)
		got = append(got, line)
	}
	slices.Sort(got)
	got = slices.Compact(got)
	ts.Logf("result of %s: %d commands, lines to change: %v", stack, len(commands), got)
	if text := ts.ReadFile(stack + ".yml"); strings.HasPrefix(text, "# test:") && !slices.Equal(got, markedLines(text)) {
		ts.Fatalf("the refusal names the lines %v, want %v", got, markedLines(text))
	}
}

// deploymentFaults returns the lines of the refusal, or nil if the stack is deployed. Volume plugins are no matter of teams.
func deploymentFaults(ts *testscript.TestScript, stack string) (faults []string) {
	err := ts.Exec("ctl", "--context", "team", "stack", "deploy", "--detach", "--resolve-image", "never", "--ignore", "driver", "-c", stack+".yml", stack)
	if err == nil {
		return nil
	}
	for line := range strings.Lines(ts.ReadFile("stderr")) {
		if !strings.Contains(line, "warning: ") {
			faults = append(faults, strings.TrimSpace(line))
		}
	}
	if len(faults) == 0 {
		ts.Fatalf("the deployment fails without a message: %v", err)
	}
	return faults
}

func markedLines(text string) (numbers []int) {
	for i, line := range strings.Split(text, "\n") {
		if strings.HasSuffix(line, "# change") {
			numbers = append(numbers, i+1)
		}
	}
	return numbers
}
