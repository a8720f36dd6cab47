package walkthrough

import (
	"context"
	"fmt"
	"strings"
)

// processes returns every process of a program on a host by pid and start time, so that a
// restarted process differs. A host's processes include those in its containers.
func (s *Stage) processes(ctx context.Context, host, program string) (string, error) {
	all, err := s.output(ctx, host, `for pid in $(busybox pidof `+program+` | tr ' ' '\n' | sort -n); do busybox awk '{print $1 "@" $22}' /proc/$pid/stat || :; done`)
	return strings.Join(strings.Fields(all), " "), err
}

// recordProcesses stores a host's processes of a program. It returns an error if there are none.
func (s *Stage) recordProcesses(ctx context.Context, host, program string) error {
	got, err := s.processes(ctx, host, program)
	if err != nil {
		return err
	}
	if got == "" {
		return fmt.Errorf("no container process %s on %s", program, host)
	}
	s.containers[host] = got
	return nil
}

// checkProcesses checks that a host's container processes are those stored before.
func (s *Stage) checkProcesses(ctx context.Context, host, program string) error {
	got, err := s.processes(ctx, host, program)
	if err != nil {
		return err
	}
	if got != s.containers[host] {
		return fmt.Errorf("containers of %s: were processes %s, now %s", host, s.containers[host], got)
	}
	s.reporter.Event("the containers of " + host + " are unchanged, with the processes " + got)
	return nil
}
