package logs

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
)

// criLine is the format of a line as log shippers read it: the time, the stream, the tag and the text, with one
// space between them.
//
// Source: https://github.com/kubernetes/design-proposals-archive/blob/main/node/kubelet-cri-logging.md, and the
// parser cri of Fluent Bit.
var criLine = regexp.MustCompile(`^([^ ]+) (stdout|stderr) (F|P) (.*)$`)

// TestLogShippersCanReadTheLog reads a log without the parser of this package. Both streams have a line that is
// written in parts, at the same time.
func TestLogShippersCanReadTheLog(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	c := n.start(Task{})
	long := strings.Repeat("0123456789 ", bufferSize/5)
	c.print(c.stdout, "GET / 200\n\n two  spaces \r\nstdout F \x1b[1m\xff\n"+long)
	c.print(c.stderr, long+"failed\n")
	c.print(c.stdout, "done\nthe end")
	c.exit()
	c.awaitEnd()

	data, err := os.ReadFile(c.path(0))
	if err != nil {
		t.Fatal(err)
	}
	text := map[string]string{}
	for line := range strings.Lines(string(data)) {
		m := criLine.FindStringSubmatch(strings.TrimSuffix(line, "\n"))
		if m == nil {
			t.Fatalf("line %.100q does not have the format", line)
		}
		if _, err := time.Parse(time.RFC3339Nano, m[1]); err != nil {
			t.Error(err)
		}
		text[m[2]] += m[4]
		if m[3] == "F" {
			text[m[2]] += "\n"
		}
	}
	if want := "GET / 200\n\n two  spaces \r\nstdout F \x1b[1m\xff\n" + long + "done\nthe end\n"; text["stdout"] != want {
		t.Errorf("standard output has %d bytes, want the %d that the container wrote, with a line break at the end", len(text["stdout"]), len(want))
	}
	if want := long + "failed\n"; text["stderr"] != want {
		t.Errorf("standard error has %d bytes, want %d", len(text["stderr"]), len(want))
	}
}

func TestTheExpressionInTheManualSplitsTheNameOfALog(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/how-to/logs.md")
	text := regexp.MustCompile(`(?m)^\^/var/log/skep/.*$`).Find(page)
	if text == nil {
		t.Fatalf("the page has no expression for the path of a log: %v", err)
	}
	expression, node, task := regexp.MustCompile(string(text)), id.New(), id.New()
	for slot, want := range map[uint64]string{12: "12", 0: node.String()} {
		path := "/var/log/skep/" + fileName(placeholder.Task{ServiceName: "shop_web-2", Slot: slot, Node: node, ID: task}.Name())
		if got, want := expression.FindStringSubmatch(path), []string{path, "shop_web-2", want, task.String()}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
