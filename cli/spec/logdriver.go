package spec

import (
	"cmp"
	"errors"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/iostreams"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// collectLogs is the hint for log drivers that send the output elsewhere, and for their options.
const collectLogs = "a log shipper on the nodes can send the files in /var/log/skep to any place"

// logOptionHints contains options of Docker's log drivers for files and the journal, with another way to the
// same result.
var logOptionHints = map[string]string{
	"compress":     "limit the disk use with max-size and max-file",
	"mode":         "omit it: a container waits for its log only if 1 MiB of its output is unread",
	"env":          "add the value as a label: --container-label NAME=VALUE --log-opt labels=NAME",
	"env-regex":    "add the values as labels: --container-label NAME=VALUE --log-opt labels=NAME",
	"labels-regex": "list the labels: --log-opt labels=NAME,NAME",
}

// logDriver applies --log-driver and --log-opt. Options that the flags do not name stay as they
// are. The defaults are stored as no driver, so that an update to them replaces no task.
func (p *parser) logDriver(t *modelv1.TaskTemplate) {
	if !p.any("log-driver", "log-opt") {
		return
	}
	d := cmp.Or(t.GetLogDriver(), &modelv1.LogDriver{Name: "local"})
	if p.f.IsSet("log-driver") {
		switch name := strings.ToLower(strings.TrimSpace(p.f.String("log-driver"))); name {
		case "", "local", "json-file":
			d.Name = "local"
		case "journald":
			d.Name = name
		case "none":
			d = &modelv1.LogDriver{Name: "none"}
		default:
			p.refuse("log-driver", p.f.String("log-driver"), iostreams.WithHint(errors.New("this version supports local, which is also called json-file, journald and none"), collectLogs))
		}
	}
	for _, text := range p.trimmed("log-opt") {
		p.logOption(d, text)
	}
	t.LogDriver = d
	if proto.Equal(d, &modelv1.LogDriver{Name: "local"}) {
		t.LogDriver = nil
	}
}

// logOption applies one KEY=VALUE. An empty value restores the default.
func (p *parser) logOption(d *modelv1.LogDriver, text string) {
	key, value, _ := strings.Cut(text, "=")
	key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
	p.check(d.GetName() != "none", "--log-opt "+quote(text)+": the log driver none has no options")
	switch key {
	case "max-size":
		size, err := ParseBytes(value)
		p.check(value == "" || err == nil && size > 0, "--log-opt "+quote(text)+`: want a size such as "max-size=10m"`)
		d.MaxSize = size
	case "max-file":
		n, err := ParseCount(value)
		p.check(value == "" || err == nil && n > 0, "--log-opt "+quote(text)+`: want a number of files such as "max-file=3"`)
		d.MaxFiles = uint32(n)
	case "tag":
		d.Tag = value
	case "labels":
		d.Labels = nil
		for name := range strings.SplitSeq(value, ",") {
			if name = strings.TrimSpace(name); name != "" {
				d.Labels = append(d.Labels, name)
			}
		}
	default:
		p.refuse("log-opt", text, iostreams.WithHint(errors.New("this version supports max-size, max-file, tag and labels"),
			cmp.Or(logOptionHints[key], collectLogs)))
	}
}
