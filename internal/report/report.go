// Package report collects what a host knows about its daemon for "ctl support": the journal, the firewall and the disks.
// The daemon uses it, and so does the command if no daemon answers.
//
// It owns the lists of the fields that enter the file, and the [Mask] that replaces secrets in texts.
// Package cli/support adds the state of the swarm and writes the file.
//
// Invariant: no output of a program leaves the package unmasked. The output of containers is never read.
package report

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/subprocess"
)

// The names of the files in a report.
const (
	Journal  = "journal.txt"
	Firewall = "firewall.txt"
	Disks    = "disks.txt"
	Metrics  = "metrics.txt"
)

const (
	// MaxFile limits a file in bytes. The journal then loses its oldest lines, and the firewall its last ones.
	MaxFile = 4 << 20
	// programTimeout limits each program. The file then has what the program has printed so far.
	programTimeout = 15 * time.Second
	// settingsFile contains the variables of the daemon, such as SKEP_FLAGS.
	settingsFile = "/etc/default/skep"
)

// A File is a part of a report. Err is the reason why it is empty or incomplete.
type File struct {
	Name, Text string
	Err        error
}

// Host returns the files about this host. The journal begins at since, and the disks are those of dirs. Host adds the settings of the daemon to mask.
func Host(ctx context.Context, mask *Mask, since time.Time, dirs ...string) []File {
	settings, _ := os.ReadFile(settingsFile) // a caller who cannot read it can rarely read the journal
	mask.AddSettings(string(settings))
	files := []File{journal(ctx, since), run(ctx, Firewall, "nft", "list", "ruleset")}
	for i, f := range files {
		files[i].Text = mask.Apply(f.Text)
		if f.Err != nil {
			files[i].Err = fmt.Errorf("%s", mask.Apply(f.Err.Error()))
		}
	}
	return append(files, disks(dirs))
}

// AddSettings adds the values in a text with one variable per line. It leaves out the names of flags.
func (m *Mask) AddSettings(text string) {
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "#") {
			continue
		}
		if name, value, ok := strings.Cut(line, "="); ok && !strings.ContainsAny(name, " -") { // else it continues the previous line
			line = value
		}
		for word := range strings.FieldsSeq(line) {
			if word = strings.Trim(word, `"'`); strings.HasPrefix(word, "--") {
				_, word, _ = strings.Cut(word, "=")
			}
			m.Add(word)
		}
	}
}

// errNoJournal explains a journal without any line of the daemon. journalctl reports no error for that.
var errNoJournal = errors.New("journalctl shows no line of skep.service: the host keeps no journal, systemd does not run the daemon, or the caller is not root")

// journal returns the daemon's own output and the messages of systemd about it. The output of containers arrives in the journal
// through another transport.
func journal(ctx context.Context, since time.Time) File {
	read := func(limit string) File {
		return run(ctx, Journal, "journalctl", "--quiet", "--no-pager", "--utc", "--output=short-iso-precise", "--reverse", limit,
			"_SYSTEMD_UNIT=skep.service", "_TRANSPORT=stdout", "+", "_PID=1", "UNIT=skep.service")
	}
	f := read(fmt.Sprintf("--since=@%d", max(0, since.Unix())))
	if f.Text == "" && f.Err == nil && read("--lines=1").Text == "" {
		f.Err = errNoJournal
	}
	lines := slices.Collect(strings.Lines(f.Text))
	slices.Reverse(lines)
	f.Text = strings.Join(lines, "")
	return f
}

// run returns the whole lines that a program prints. The rest of a cut line could be a secret that the mask does not recognize.
func run(ctx context.Context, name string, args ...string) File {
	out, err := subprocess.Run(ctx, subprocess.Program{Args: args, Timeout: programTimeout, MaxOutput: MaxFile})
	if err != nil {
		err = fmt.Errorf("%s: %w%s", args[0], err, subprocess.LastLine(out.Stderr).Suffix())
	}
	text := string(out.Stdout)
	return File{Name: name, Text: text[:strings.LastIndexByte(text, '\n')+1], Err: err}
}
