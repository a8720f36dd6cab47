// Package csicall has what the calls of CSI drivers have in common: their times, the capability of a volume, and the text of
// a fault. Package manager/clustervolume calls controller plugins, and agent/csi calls node plugins.
//
// Invariant: the text of a fault is one line of valid UTF-8, and contains no secret of the call.
package csicall

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/status"

	"github.com/skep-project/skep/internal/report"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// Timeout ends a call. The caller then repeats it with the same values.
	Timeout = 2 * time.Minute
	// Slow is the time after which a call without an answer is reported as a fault, while it continues.
	Slow = 15 * time.Second

	// maxMessage limits a driver's message in a fault, in bytes. The middle is cut, because the cause is usually last.
	maxMessage = 400
)

// Backoff has the pauses before a failed call is repeated.
var Backoff = wait.Backoff{First: 500 * time.Millisecond, Max: 5 * time.Minute}

// Capability returns the capability for all calls about a volume. It is always writable: the agent makes the mount of a
// container read-only.
func Capability(a *modelv1.VolumeAccess) *csi.VolumeCapability {
	mode := csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	if a.GetScope() == modelv1.VolumeAccess_SCOPE_MULTI {
		mode = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	}
	return &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode},
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: a.GetFsType(), MountFlags: a.GetMountOptions()}},
	}
}

// Fault returns the text for a call that has failed, for example "CreateVolume: ResourceExhausted: the pool is full". secrets
// is the result of [Secrets].
func Fault(method string, err error, secrets []string) string {
	answer, fromDriver := status.FromError(err)
	if fromDriver {
		method += ": " + answer.Code().String()
	}
	return method + ": " + oneLine(hide(answer.Message(), secrets))
}

// Secrets returns the texts that no fault about a volume may contain: its secrets, and the passwords in its options and contexts.
func Secrets(secrets map[string]string, a *modelv1.VolumeAccess, options ...map[string]string) []string {
	return slices.AppendSeq(volumespec.PasswordsIn(a.GetMountOptions(), options...), maps.Values(secrets))
}

// SlowFault returns the text for a call that has had no answer for the time Slow.
func SlowFault(method string) string {
	return fmt.Sprintf("%s: the driver has not answered for more than %s", method, Slow)
}

// hide replaces the secrets, their parts and their encoded forms.
func hide(text string, secrets []string) string {
	var mask report.Mask
	var forms []string
	for _, secret := range secrets {
		if secret = strings.TrimSpace(secret); secret != "" {
			mask.Add(secret)
			forms = append(forms, report.Encodings(secret)...)
		}
	}
	text = mask.ApplyValues(text)
	// A mask ignores short values and addresses. The longest form comes first, because it can contain a shorter one.
	slices.SortFunc(forms, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, form := range forms {
		text = strings.ReplaceAll(text, form, report.Masked)
	}
	return volumespec.HidePasswords(text)
}

func oneLine(text string) string {
	text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
	if len(text) > maxMessage {
		text = text[:maxMessage/2] + " … " + text[len(text)-maxMessage/2:]
	}
	return strings.ToValidUTF8(text, "")
}
