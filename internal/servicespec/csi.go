package servicespec

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pluginSocketDir is the directory of CSI_ENDPOINT in the container of a plugin.
const pluginSocketDir = "/csi"

// CheckPlugin returns an error if a service with the spec cannot run the CSI plugins of the template. Complete includes
// these rules; CheckPlugin is for a change of only one of the two.
func CheckPlugin(spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) error {
	var f findings
	f.plugin(spec, t)
	return f.Err(Subject(spec))
}

// StartsFirst reports whether an update or a rollback starts a new task beside the old one.
func StartsFirst(s *modelv1.ServiceSpec) bool {
	const startFirst = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
	return s.GetUpdate().GetOrder() == startFirst || s.GetRollback().GetOrder() == startFirst
}

func (f *findings) plugin(spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
	c := t.GetContainer()
	driver := cmp.Or(c.GetCsiNode(), c.GetCsiController())
	if driver == "" {
		return
	}
	err := volumespec.ValidateCSIDriver(driver)
	f.Check(err == nil, "%v", err)
	f.Check(cmp.Or(c.GetCsiController(), driver) == driver, "csi-node and csi-controller: a service runs one driver; want the same name")
	f.Check(!servicemode.IsJob(spec), "a job cannot run a CSI driver; want mode global or replicated")
	for _, m := range c.GetMounts() {
		f.Check(!volumespec.IsCluster(m), "mount at %s: a CSI driver cannot mount a cluster volume", m.GetTarget())
		f.Check(path.Clean(m.GetTarget()) != pluginSocketDir, "mount at %s: the node provides this directory for the driver's socket; omit the mount", pluginSocketDir)
	}
	f.secretArguments(c)
	if c.GetCsiNode() != "" {
		f.Check(spec.GetGlobal() != nil, "csi-node: a node plugin runs once on each node; want mode global")
		f.Check(!StartsFirst(spec), "order start-first: a node runs one node plugin of a driver at a time; want stop-first")
		f.Check(len(t.GetNetworks()) == 0, "csi-node: a node plugin uses the network of its host; omit the networks")
		f.Check(!containerspec.HasUserNamespace(t), "csi-node: a node plugin needs the users of its host; want userns host")
	}
}

// secretArguments refuses $(VARIABLE) for a secret variable. As in Kubernetes, $$ is a literal $.
func (f *findings) secretArguments(c *modelv1.ContainerSpec) {
	line := strings.ReplaceAll(strings.Join(slices.Concat(c.GetCommand(), c.GetArgs()), " "), "$$", " ")
	for _, variable := range c.GetEnv() {
		name, _, _ := strings.Cut(variable, "=")
		f.Check(!secretenv.Is(variable) || !strings.Contains(line, "$("+name+")"),
			"argument $(%.60s): the process list would show the secret; let the driver read the variable or a file", name)
	}
}

// validateClusterNames returns an error unless the managers can name the cluster volumes of a task before it has a node.
func validateClusterNames(t *modelv1.TaskTemplate, name string, spec *modelv1.ServiceSpec) error {
	service := &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: name, Labels: spec.GetLabels()}}
	first, err := placeholder.ClusterVolumes(t, service, 1)
	if err != nil || !servicemode.HasNodeSlots(spec) {
		return err
	}
	if other, err := placeholder.ClusterVolumes(t, service, 0); err != nil || !slices.Equal(first, other) {
		return errors.New("the tasks of a global service have no slot numbers, so the name of its cluster volume cannot contain .Task.Slot")
	}
	return nil
}
