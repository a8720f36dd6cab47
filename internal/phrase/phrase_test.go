package phrase

import (
	"errors"
	"io"
	"regexp"
	"testing"
	"time"
)

// The literal texts in this file are those of released versions. If a test fails, change the code and not the text.

func TestWritersAndReadersUseTheReleasedTexts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		written, released string
		reader            func(string) bool // nil if the text has no predicate
		other             string            // a similar text that the reader must reject
	}{
		{UpdatePaused.With("x"), "update paused: x", UpdatePaused.Begins, "rollback paused: x"},
		{UpdateRolledBack.With("x"), "update rolled back: x", UpdateRolledBack.Begins, "update paused: x"},
		{RollbackPaused.With("x"), "rollback paused: x", RollbackPaused.Begins, "update paused: x"},
		{TasksMoved(2, 3), "2 of 3 tasks moved", nil, ""},
		{MovesFailed(2, 3, "x"), "2 of 3 tasks moved: x", IsMovesFailed, "2 of 3 tasks moved"},
		{TasksNotMoved("update paused: x"), "tasks not moved: x", nil, ""},
		{NoNewTask("dev1", 1, "x"), "dev1 gets no new task: x", about(IsNoNewTaskOn, "dev1"), "dev10 gets no new task: x"},
		{NoNewTask("dev1", 2, "x"), "dev1 and other nodes get no new task: x", about(IsNoNewTaskOn, "dev1"), ""},

		{FailedMove, "the move to this node has failed", nil, ""},
		{ManagerLeft, "removed from the managers because it has left the swarm", nil, ""},
		{"which " + NodeDown, "which is down", IsNodeDown, "1 is down, 1 is drained"},
		{VolumeOn("db", "dev1"), "volume db is on dev1", about(HasVolumeOn, "db"), "volume db2 is on dev1"},
		{NoFreeAddress("front"), "network front has no free address", IsNoFreeAddress, "dev1 has no volume db"},
		{PinCommand("db"), "ctl volume create --opt pin=true --node NODE db", nil, ""},

		{Unhealthy.With("x"), "unhealthy: x", Unhealthy.Begins, "task: unhealthy: x"},
		{NonZeroExit(1), "task: non-zero exit (1)", IsPlainExit, "task: non-zero exit (1): x"},
		{OutOfMemory(NonZeroExit(137)), "task: non-zero exit (137): out of memory", IsPlainExit, "x: out of memory"},
		{OutOfMemory("x"), "x: out of memory", IsOutOfMemory, "out of memory: x"},

		{RegistryErrorf("a", "%s: x", "r").Error(), "image a: registry r: x", IsRegistryError, "image a: x"},
		{RegistryErrorf("a", "%s: x", "r").Error(), "image a: registry r: x", NamesImage, "mount /a: x"},
		{MissingImage("a", "r").Error(), "no such image a: registry r does not have it", IsMissingImage, "no such image: a"},
		{RefusedPull("a", "r", "x").Error(), "image a: registry r refuses x", IsRefusedPull, "the kernel refuses x"},
		{UnusableImage("a", "r", io.EOF).Error(), "image a: registry r has it, but EOF", IsUnusableImage, "image a: registry r: x"},

		{OutOfSequence.With("x"), "update out of sequence: x", OutOfSequence.Begins, "x: update out of sequence"},
		{Locked.With("x"), "this manager is locked: x", Locked.Begins, "this node is not locked"},
		{string(NotLocked), "this node is not locked", NotLocked.Begins, "this manager is locked: x"},
		{InvalidToken.With("x"), "token: x", InvalidToken.Begins, "token abc not found"},
		{ErrorLine.With("x"), "ctl: x", ErrorLine.Begins, "ctl info"},
		{HintLine.With("x"), "ctl: hint: x", HintLine.Begins, "ctl: x"},
		{VolumeInUse("db", "task t"), "volume db is in use by task t", IsVolumeInUse, "volume db is being removed"},
		{NetworkExists("front"), "network front already exists", IsNetworkExists, "subnet 10.0.0.0/24 is in use"},
		{WithSilence("dev1 (a:1)", 12*time.Second), "dev1 (a:1) for 12s", nil, ""},
	} {
		if tt.written != tt.released {
			t.Errorf("got %q, want %q", tt.written, tt.released)
		}
		if tt.reader == nil {
			continue
		}
		if !tt.reader(tt.released) {
			t.Errorf("the reader of %q rejects it", tt.released)
		}
		if tt.reader(tt.other) {
			t.Errorf("the reader of %q accepts %q", tt.released, tt.other)
		}
	}
}

// about binds a reader to the name of an object.
func about(reader func(text, name string) bool, name string) func(string) bool {
	return func(text string) bool { return reader(text, name) }
}

func TestALabelIsRemovedOnlyFromItsOwnMessages(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]string{"update paused: a: b": "a: b", "rollback paused: a": "rollback paused: a"} {
		if got, found := UpdatePaused.Cut(message); got != want || found != (want != message) {
			t.Errorf("Cut(%q) = %q, %t; want %q", message, got, found, want)
		}
		if got := UpdatePaused.Trim(message); got != want {
			t.Errorf("Trim(%q) = %q, want %q", message, got, want)
		}
	}
}

func TestOnlyTheEndOfAReasonIsAPinCommand(t *testing.T) {
	t.Parallel()
	const command = "ctl volume create --opt pin=true --node NODE db.1"
	for reason, want := range map[string]string{"choose with: " + command: command, command + "; reboot": ""} {
		if got := FindPinCommand(reason); got != want {
			t.Errorf("%q: got %q, want %q", reason, got, want)
		}
	}
}

func TestTheSilenceOfAManagerIsOptional(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{"dev1 (a:1) for 12s": "12s", "dev1 (a:1)": ""} {
		if manager, got, found := CutSilence(text); manager != "dev1 (a:1)" || got != want || found != (want != "") {
			t.Errorf("%q: got %q, %q, %t; want the silence %q", text, manager, got, found, want)
		}
	}
}

func TestTheErrorOfAPullWrapsItsCause(t *testing.T) {
	t.Parallel()
	if err := UnusableImage("a", "r", io.EOF); !errors.Is(err, io.EOF) {
		t.Errorf("%v does not wrap %v", err, io.EOF)
	}
}

func TestThePatternFindsEachReleasedQuotation(t *testing.T) {
	t.Parallel()
	const quotation = `"x"`
	pattern := regexp.MustCompile(QuotePattern)
	for released, written := range map[string]string{
		`unhealthy: "x"`:                          Unhealthy.With(quotation),
		`its health check is: "x"`:                HealthCommand.With(quotation),
		`error output "x"`:                        ErrorOutput("x"),
		`error_output="x"`:                        ErrorOutputKey + "=" + quotation,
		`unexpected argument "x"`:                 UnexpectedArgument("x"),
		`credential helper h for registry r: "x"`: CredentialHelper("h", "r") + ": " + quotation,
	} {
		if written != released {
			t.Errorf("got %q, want %q", written, released)
		}
		if got := pattern.FindStringSubmatch(released); got == nil || got[1] != quotation {
			t.Errorf("%s: found %q, want %s", released, got, quotation)
		}
	}
}
