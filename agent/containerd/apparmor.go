package containerd

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/contrib/apparmor"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/internal/subprocess"
)

// appArmorProfile is the name of the containers' AppArmor profile: containerd's default one with stackedLabelRules.
const appArmorProfile = "skep-default"

// stackedLabelRules let the processes of a container signal and trace each other if the kernel has stacked another profile
// onto theirs. Ubuntu from 25.10 does so for each process of "runc exec". A stacked label lists its profiles by name.
const stackedLabelRules = `
  signal (send,receive) peer=` + appArmorProfile + `//&*,
  signal (send,receive) peer=*//&` + appArmorProfile + `,
  ptrace (trace,tracedby,read,readby) peer=` + appArmorProfile + `//&*,
  ptrace (trace,tracedby,read,readby) peer=*//&` + appArmorProfile + `,
`

const (
	// loadedProfiles has a line "NAME (MODE)" for each profile in the kernel.
	loadedProfiles = "/sys/kernel/security/apparmor/profiles"
	// parserTimeout limits apparmor_parser. After it, the task that needs the profile is rejected.
	parserTimeout = 2 * time.Minute
)

// profileText returns the source of appArmorProfile for this host.
func profileText() (string, error) {
	text, err := apparmor.DumpDefaultProfile(appArmorProfile)
	if err != nil {
		return "", err
	}
	body, closed := strings.CutSuffix(strings.TrimSpace(text), "}")
	if !closed {
		return "", fmt.Errorf("containerd's profile ends in %q, want a closing brace", body[strings.LastIndexByte(body, '\n')+1:])
	}
	return body + stackedLabelRules + "}\n", nil
}

// replaceProfile loads appArmorProfile into the kernel. Running containers get the new rules at once.
func replaceProfile(ctx context.Context) error {
	text, err := profileText()
	if err != nil {
		return fmt.Errorf("load the AppArmor profile %s: %w", appArmorProfile, err)
	}
	out, err := subprocess.Run(ctx, subprocess.Program{
		Args: []string{"apparmor_parser", "--skip-cache", "--replace"}, Stdin: text, Timeout: parserTimeout, MaxOutput: 1 << 20,
	})
	if err != nil {
		return fmt.Errorf("load the AppArmor profile %s: %w%s", appArmorProfile, err, subprocess.LastLine(out.Stderr).Suffix())
	}
	return nil
}

func profileIsLoaded() bool {
	list, _ := os.ReadFile(loadedProfiles) // without the list, the parser reports what is wrong
	return strings.Contains("\n"+string(list), "\n"+appArmorProfile+" (")
}

// loadProfile loads the AppArmor profile that a container's spec names. It runs before
// each start, because the kernel loses profiles at a reboot.
func loadProfile(ctx context.Context, spec *specs.Spec) error {
	if spec.Process == nil || spec.Process.ApparmorProfile != appArmorProfile || profileIsLoaded() {
		return nil
	}
	return replaceProfile(ctx)
}

// refreshProfile replaces the profile that an earlier daemon has loaded, so that a corrected one needs no reboot.
func (r *Runtime) refreshProfile(ctx context.Context) {
	if !r.host.appArmor || !profileIsLoaded() {
		return
	}
	if err := replaceProfile(ctx); err != nil && ctx.Err() == nil {
		r.cfg.Log.WarnContext(ctx, "replacing the AppArmor profile failed, containers keep the loaded one", slog.Any("err", err))
	}
}
