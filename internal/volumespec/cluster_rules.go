package volumespec

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A cluster volume with more is refused.
const (
	// maxCSIBytes is CSI's limit for a map and for the mount options. It also limits a handle.
	maxCSIBytes         = 4 << 10
	maxVolumeSecrets    = 16
	maxTopologies       = 16
	maxClusterSpecBytes = 32 << 10
)

var (
	// csiWord is the form of the key of a secret, of a file system type, and of the value of a topology segment.
	csiWord     = lazy.Regexp(`^[a-zA-Z0-9_.-]{1,128}$`)
	topologyKey = lazy.Regexp(`^([a-z0-9.-]{1,63}/)?[a-zA-Z0-9_.-]{1,63}$`)
)

// ValidateCluster returns one ErrInvalidArgument with all faults of the settings of a cluster volume, or nil. It quotes no
// value of an option, which can be a password.
func ValidateCluster(spec *modelv1.ClusterVolumeSpec) error {
	var f faults.List
	if size := proto.Size(spec); size > maxClusterSpecBytes {
		f.Check(false, "the settings take %d bytes: at most %d", size, maxClusterSpecBytes)
		return f.Err("cluster volume")
	}
	f.AddError("name", ValidateName(spec.GetName()))
	f.AddError("driver", ValidateCSIDriver(spec.GetDriver()))
	f.Labels("label", spec.GetLabels())
	f.Check(len(spec.GetHandle()) <= maxCSIBytes && isLine(spec.GetHandle()), "handle: want one line of at most %d bytes", maxCSIBytes)
	validateSizes(&f, spec.GetRequiredBytes(), spec.GetLimitBytes())
	validateOptions(&f, spec.GetOptions())
	validateAccess(&f, spec.GetAccess())
	validateSecrets(&f, spec.GetSecrets())
	validateTopologies(&f, spec.GetRequiredTopology())
	if ValidateName(spec.GetName()) != nil {
		return f.Err("cluster volume")
	}
	return f.Err("volume " + spec.GetName())
}

func isLine(text string) bool { return !strings.ContainsFunc(text, unicode.IsControl) }

func validateSizes(f *faults.List, required, limit int64) {
	f.Check(required >= 0, "required bytes %d: want 0 or more", required)
	f.Check(limit >= 0, "limit bytes %d: want 0 or more", limit)
	f.Check(limit <= 0 || required <= limit, "required bytes %d: at most the limit of %d", required, limit)
}

func validateOptions(f *faults.List, options map[string]string) {
	f.Labels("option", options)
	size := 0
	for _, key := range slices.Sorted(maps.Keys(options)) {
		size += len(key) + len(options[key])
		f.Check(!strings.Contains(options[key], hiddenPassword), "option %.60q: replace %s by the password", key, hiddenPassword)
	}
	f.Check(size <= maxCSIBytes, "the options take %d bytes: at most %d", size, maxCSIBytes)
}

func validateAccess(f *faults.List, a *modelv1.VolumeAccess) {
	_, known := modelv1.VolumeAccess_Scope_name[int32(a.GetScope())]
	f.Check(known, "scope %d: want single or multi", a.GetScope())
	f.Check(a.GetFsType() == "" || csiWord().MatchString(a.GetFsType()), "file system type %.60q: want a name like ext4", a.GetFsType())
	all := strings.Join(a.GetMountOptions(), ",")
	f.Check(len(all) <= maxCSIBytes && isLine(all), "mount options: want one line of at most %d bytes", maxCSIBytes)
	f.Check(!slices.Contains(a.GetMountOptions(), ""), "mount options: one is empty")
	f.Check(!strings.Contains(all, hiddenPassword), "mount options: replace %s by the password", hiddenPassword)
}

func validateSecrets(f *faults.List, secrets []*modelv1.VolumeSecret) {
	if len(secrets) > maxVolumeSecrets {
		f.Check(false, "%d secrets: at most %d", len(secrets), maxVolumeSecrets)
		return
	}
	seen := make(map[string]bool)
	for _, s := range secrets {
		key := s.GetKey()
		f.Check(csiWord().MatchString(key), "secret key %.60q: want 1 to 128 letters, digits, _, . and -", key)
		f.Check(!seen[key], "secret key %.60q: it is used twice", key)
		f.Check(s.GetName() != "" || len(s.GetSecret()) > 0, "secret key %.60q: want KEY:SECRET", key)
		seen[key] = true
	}
}

func validateTopologies(f *faults.List, topologies []*modelv1.Topology) {
	if len(topologies) > maxTopologies {
		f.Check(false, "%d topologies: at most %d", len(topologies), maxTopologies)
		return
	}
	for i, t := range topologies {
		valid := len(t.GetSegments()) > 0 && proto.Size(t) <= maxCSIBytes
		for key, value := range t.GetSegments() {
			valid = valid && topologyKey().MatchString(key) && csiWord().MatchString(value)
		}
		f.Check(valid, "topology %d: want segments like example.com/zone=a, of at most %d bytes", i+1, maxCSIBytes)
	}
}

// ValidateClusterMount returns an error for a mount of a cluster volume that no node could provide. Its placeholders are replaced.
func ValidateClusterMount(m *modelv1.Mount) error {
	switch {
	case m.GetSource() == "":
		return errors.New("a cluster volume needs a name: source=NAME")
	case !proto.Equal(m, &modelv1.Mount{Type: m.GetType(), Source: m.GetSource(), Target: m.GetTarget(), ReadOnly: m.GetReadOnly()}):
		return errors.New(`type=cluster has only source, target and readonly; "ctl volume create" sets the options of the volume`)
	}
	return ValidateName(m.GetSource())
}

// fencingDrivers detach a disk through the API of their cloud, according to their source code.
var fencingDrivers = []string{"csi.hetzner.cloud", "dobs.csi.digitalocean.com", "ebs.csi.aws.com"}

// DetachCutsOff reports whether the detach of a CSI driver is known to end the old host's access to the volume. The
// capabilities of a driver do not show this: some confirm a detach and do nothing.
func DetachCutsOff(driver string) bool { return slices.Contains(fencingDrivers, driver) }
