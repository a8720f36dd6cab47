// Command demo runs the walkthrough with "ctl lab" for a person to watch. It prints every
// command with its output, and the duration of each recovery.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/integration/lab/walkthrough"
)

func main() {
	ctl := flag.String("bin", "bin/ctl", "the ctl binary to run; containerd and runc must be in the same directory")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, *ctl)
	stop()
	os.Exit(code)
}

// run runs all scenarios, each on its own hosts.
func run(ctx context.Context, ctl string) int {
	began := time.Now()
	show := &printer{}
	err := errors.Join(
		play(ctx, ctl, show, walkthrough.Steps()),
		play(ctx, ctl, show, walkthrough.StepsOfThree()),
		play(ctx, ctl, show, walkthrough.StepsWithWitness()),
	)
	show.verdict(time.Since(began), err)
	if err != nil {
		return 1
	}
	return 0
}

func play(ctx context.Context, ctl string, show *printer, steps []walkthrough.Step) error {
	stage, err := walkthrough.Open(filepath.Dir(ctl), show)
	if err != nil {
		return err
	}
	err = stage.Play(ctx, steps)
	if err != nil {
		fmt.Fprintf(os.Stderr, "\n%s\n", stage.Logs(8<<10))
	}
	return errors.Join(err, stage.Close())
}

// A printer prints the steps to a terminal and collects their durations.
type printer struct{ times []string }

func (p *printer) Step(s walkthrough.Step) { fmt.Printf("\n=== %s\n", s.Name) }

func (p *printer) Event(text string) { fmt.Printf("\n    * %s\n", text) }

func (p *printer) Command(host, line string, r lab.Result) {
	fmt.Printf("\n%s$ %s\n%s%s", host, line, r.Stdout, r.Stderr)
}

func (p *printer) Timed(what string, took, limit time.Duration) {
	line := fmt.Sprintf("%-48s %8s   (limit %v)", what, took.Round(time.Millisecond), limit)
	fmt.Printf("\n    * %s\n", line)
	p.times = append(p.times, line)
}

func (p *printer) verdict(took time.Duration, err error) {
	fmt.Printf("\n=== Times\n%s\n\n", strings.Join(p.times, "\n"))
	if err != nil {
		fmt.Printf("FAILED after %v: %v\n", took.Round(time.Second), err)
		return
	}
	fmt.Printf("All steps passed in %v.\n", took.Round(time.Second))
}
