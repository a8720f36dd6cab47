package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// traefikInterval is the default time between two polls of Traefik's provider for Docker Swarm.
	traefikInterval = 15 * time.Second
	// polledReplicas is the number of replicas of each service that Traefik polls.
	polledReplicas = 10
)

// dockerSocket is the socket of a manager for programs such as Traefik.
func (p *process) dockerSocket() string { return filepath.Join(p.dir, "run", "docker.sock") }

// traefik measures what the polls of Traefik cost the managers, without a pause between them.
func traefik(ctx context.Context, env *environment) error {
	began := time.Now()
	for i := range env.replicas / polledReplicas {
		if _, err := env.create(ctx, fmt.Sprintf("polled-%d", i+1), polledReplicas); err != nil {
			return err
		}
	}
	for i := range env.replicas / polledReplicas {
		if _, err := env.until(ctx, fmt.Sprintf("polled-%d", i+1), began, func(v *controlv1.ServiceView) bool { return v.GetRunning() == polledReplicas }); err != nil {
			return err
		}
	}
	client := newDockerClient(env.swarm.managers[0].dockerSocket())
	before, err := env.swarm.mark()
	if err != nil {
		return err
	}
	polls := 0
	for began = time.Now(); polls == 0 || time.Since(began) < env.pace.ask; polls++ {
		tasks, err := client.poll(ctx)
		if err == nil && tasks != env.replicas {
			err = fmt.Errorf("a poll found %d running tasks, want %d", tasks, env.replicas)
		}
		if err != nil {
			return err
		}
	}
	took := time.Since(began)
	u, err := env.since(before)
	if err != nil {
		return err
	}
	env.record("a poll", "ms", cpu, 1000*took.Seconds()/float64(polls))
	env.record("managers' core with a poll every 15 s", "%", cpu, core(u.cpu/time.Duration(polls), traefikInterval))
	return nil
}

// A dockerClient makes the requests of Traefik's provider for Docker Swarm, one after another as Traefik does.
type dockerClient struct{ http.Client }

func newDockerClient(socket string) *dockerClient {
	return &dockerClient{http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}}
}

// poll returns the number of running tasks.
func (c *dockerClient) poll(ctx context.Context) (int, error) {
	var services []struct{ ID string }
	if err := c.get(ctx, "/services", &services); err != nil {
		return 0, err
	}
	for _, path := range []string{"/version", "/networks?filters=" + url.QueryEscape(`{"scope":{"swarm":true}}`)} {
		if err := c.get(ctx, path, new(any)); err != nil {
			return 0, err
		}
	}
	running := 0
	for _, v := range services {
		var tasks []struct {
			NodeID string
			Status struct{ State string }
		}
		if err := c.get(ctx, "/tasks?filters="+url.QueryEscape(`{"desired-state":{"running":true},"service":{"`+v.ID+`":true}}`), &tasks); err != nil {
			return 0, err
		}
		for _, t := range tasks {
			if t.Status.State != "running" {
				continue
			}
			running++
			if err := c.get(ctx, "/nodes/"+t.NodeID, new(any)); err != nil {
				return 0, err
			}
		}
	}
	return running, nil
}

func (c *dockerClient) get(ctx context.Context, path string, into any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://docker/v1.50"+path, nil)
	if err != nil {
		return err
	}
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}
