package containerinit

import (
	"strconv"
	"strings"
)

// The agent writes a [Request] to the input of the helper, and the helper writes several [Answer] values to its output. Each
// is one line of quoted strings with a space between them.
//
// A container keeps the helper that it has started with, also after an upgrade. So these values and their meanings are fixed.

// A Request asks the helper to run a command once.
type Request struct {
	// ID is repeated in each answer. The agent never uses an ID twice, so it cannot mistake an earlier answer for the current one.
	ID string
	// Dir is the working directory.
	Dir string
	// Args is the command line. It is not empty.
	Args []string
}

// Line returns the request as the helper reads it.
func (r Request) Line() string { return line(append([]string{r.ID, r.Dir}, r.Args...)...) }

func parseRequest(text string) (r Request, ok bool) {
	all := fields(text)
	if len(all) < 3 {
		return r, false
	}
	return Request{ID: all[0], Dir: all[1], Args: all[2:]}, true
}

// An Event is the kind of an [Answer]. A request gets either Refused alone, or Started, then Exited and any number of Output,
// and last Done or Leaving.
type Event string

const (
	// Refused means that the command has not run. The text is the reason.
	Refused Event = "refused"
	// Started means that the command runs in a session of its own. Any other child of the helper is an orphan of that command.
	Started Event = "started"
	// Output has a part of the command's standard output and standard error as its text.
	Output Event = "output"
	// Exited has the exit code as its text, in decimal. It is 128 + n if signal n killed the command.
	Exited Event = "exited"
	// Done means that the output has ended, and that the helper reads the next request.
	Done Event = "done"
	// Leaving means that the output has ended, and that the helper exits, because the command has left a process running.
	Leaving Event = "leaving"
)

// An Answer tells what has happened to the command of a request.
type Answer struct {
	ID    string
	Event Event
	Text  string
}

// MaxAnswer is the length of the longest line of an answer, in bytes. A longer line does not come from a helper.
const MaxAnswer = 8 << 10

// maxText limits the text of an answer, and the output in all answers to one request. The helper discards the rest. Quoting
// turns a byte into four at most.
const maxText = 1 << 10

func (a Answer) line() string { return line(a.ID, string(a.Event), a.Text[:min(len(a.Text), maxText)]) }

// ParseAnswer parses a line of the helper's output, with or without its end.
func ParseAnswer(text string) (a Answer, ok bool) {
	all := fields(text)
	if len(all) != 3 {
		return a, false
	}
	return Answer{ID: all[0], Event: Event(all[1]), Text: all[2]}, true
}

func line(fields ...string) string {
	quoted := make([]string, len(fields))
	for i, field := range fields {
		quoted[i] = strconv.Quote(field)
	}
	return strings.Join(quoted, " ") + "\n"
}

// fields reverses line. It returns nil for any other text.
func fields(text string) (all []string) {
	for rest := strings.TrimSuffix(text, "\n"); rest != ""; rest = strings.TrimPrefix(rest, " ") {
		quoted, err := strconv.QuotedPrefix(rest)
		if err != nil {
			return nil
		}
		field, _ := strconv.Unquote(quoted) // QuotedPrefix has checked it
		all, rest = append(all, field), rest[len(quoted):]
	}
	return all
}
