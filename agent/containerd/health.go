package containerd

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/content"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// healthExtension is the name under which containerd's record of a container has its complete
// health check. A label would be too short for some.
const healthExtension = "skep.health"

// imageConfig has the settings of a Docker image that the OCI types omit.
type imageConfig struct {
	Config struct {
		Healthcheck struct {
			Test                                          []string
			Interval, Timeout, StartPeriod, StartInterval int64 // nanoseconds
			Retries                                       uint32
		}
		Shell []string
	} `json:"config"`
}

// withHealthCheck stores the health check of a new container in its record.
func withHealthCheck(tmpl *modelv1.TaskTemplate, img client.Image) client.NewContainerOpts {
	return func(ctx context.Context, cl *client.Client, record *containers.Container) error {
		check, err := healthCheck(ctx, tmpl, img)
		if err != nil || check == nil {
			return err
		}
		return client.WithContainerExtension(healthExtension, check)(ctx, cl, record)
	}
}

// healthCheck returns the health check of a service's containers, or nil if they have none. Without
// settings of the service it is that of the image, unless the service has older defaults.
func healthCheck(ctx context.Context, tmpl *modelv1.TaskTemplate, img client.Image) (*modelv1.HealthCheck, error) {
	service := tmpl.GetContainer().GetHealth()
	if proto.Equal(service, &modelv1.HealthCheck{NoHelper: true}) { // that alone does not ask for a check
		service = nil
	}
	defaults, err := defaultsNumbered(tmpl.GetDefaults())
	if err != nil || service == nil && !defaults.imageHealth || slices.Equal(service.GetTest(), []string{containerspec.TestNone}) {
		return nil, err
	}
	image, shell, err := imageHealth(ctx, img)
	if err != nil {
		return nil, err
	}
	return exec.CompleteHealthCheck(service, image, shell), nil
}

// imageHealth returns the health check of an image and the shell that runs it.
func imageHealth(ctx context.Context, img client.Image) (*modelv1.HealthCheck, []string, error) {
	found, err := img.Config(ctx)
	if err != nil {
		return nil, nil, err
	}
	data, err := content.ReadBlob(ctx, img.ContentStore(), found)
	if err != nil {
		return nil, nil, err
	}
	return parseImageHealth(data)
}

func parseImageHealth(config []byte) (*modelv1.HealthCheck, []string, error) {
	var image imageConfig
	if err := json.Unmarshal(config, &image); err != nil {
		return nil, nil, fmt.Errorf("the health check of the image is invalid: %w", err)
	}
	h := image.Config.Healthcheck
	return &modelv1.HealthCheck{
		Test: h.Test, Interval: max(0, h.Interval), Timeout: max(0, h.Timeout), Retries: h.Retries,
		StartPeriod: max(0, h.StartPeriod), StartInterval: max(0, h.StartInterval),
	}, image.Config.Shell, nil
}

// Health returns the container's health check and its stored state.
func (c *controller) Health(ctx context.Context) (exec.Health, error) {
	ctx = c.withNamespace(ctx)
	record, err := c.client.ContainerService().Get(ctx, c.ContainerID())
	if err != nil {
		return exec.Health{}, c.wrapError("container "+c.ContainerID(), err)
	}
	h := exec.Health{State: healthOf(record.Labels), Pauses: c.gate.Pauses(c.ContainerID())}
	h.StartedAt, _ = time.Parse(time.RFC3339Nano, record.Labels[labelStarted])
	if stored := record.Extensions[healthExtension]; stored != nil {
		h.Check = &modelv1.HealthCheck{}
		if err := proto.Unmarshal(stored.GetValue(), h.Check); err != nil {
			return exec.Health{}, fmt.Errorf("health check of container %s: %w", c.ContainerID(), err)
		}
		if c.spec.HasTeam() {
			teamspec.LimitHealthCheck(h.Check)
			h.MinInterval = teamspec.MinInterval
		}
	}
	return h, nil
}

// SaveHealth stores the state of the health check in the container's labels.
func (c *controller) SaveHealth(ctx context.Context, s exec.HealthState) error {
	ctx = c.withNamespace(ctx)
	leave, err := c.locks.Lock(ctx, c.ContainerID())
	if err != nil {
		return err
	}
	defer leave()
	found, labels, err := c.load(ctx)
	if err != nil {
		return err
	}
	what := "store the health of container " + c.ContainerID()
	task, err := found.Task(ctx, nil)
	if err != nil {
		return c.wrapError(what, err)
	}
	status, err := task.Status(ctx)
	if err != nil {
		return c.wrapError(what, err)
	}
	if exitOf(labels) != nil || status.Status == client.Stopped {
		return fmt.Errorf("%s: %w", what, exec.ErrGone)
	}
	_, err = found.SetLabels(ctx, healthLabels(s))
	return c.wrapError(what, err)
}

// healthLabels returns the labels that store the state of a health check.
func healthLabels(s exec.HealthState) map[string]string {
	return map[string]string{
		labelHealthy: strconv.FormatBool(s.Healthy), labelHealthFailures: strconv.Itoa(s.Failures), labelUnhealthy: s.Unhealthy,
		labelWithdrawn: s.Withdrawn, labelProbeAnswer: s.Answer.String(),
	}
}

// healthOf returns the state of a health check from a container's labels.
func healthOf(labels map[string]string) exec.HealthState {
	failures, _ := strconv.Atoi(labels[labelHealthFailures]) // 0 without a label
	return exec.HealthState{
		Healthy: labels[labelHealthy] == "true", Failures: max(0, failures), Unhealthy: labels[labelUnhealthy],
		Withdrawn: labels[labelWithdrawn], Answer: modelv1.ProbeAnswer(modelv1.ProbeAnswer_value[labels[labelProbeAnswer]]),
	}
}
