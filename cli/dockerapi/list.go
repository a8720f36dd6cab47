package dockerapi

import (
	"context"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A page is a response with one page of a list.
type page interface{ GetNextPage() []byte }

// readPages reads a whole list. read reads one page, and items returns its items.
func readPages[A page, T any](read func(*controlv1.Page) (A, error), items func(A) []T) ([]T, error) {
	var all []T
	for next := (&controlv1.Page{}); ; {
		a, err := read(next)
		if err != nil {
			return nil, err
		}
		all = append(all, items(a)...)
		if len(a.GetNextPage()) == 0 {
			return all, nil
		}
		next = &controlv1.Page{After: a.GetNextPage()}
	}
}

func (s *Server) nodes(ctx context.Context) ([]*controlv1.NodeView, error) {
	return readPages(func(p *controlv1.Page) (*controlv1.ListNodesResponse, error) {
		return s.api.ListNodes(ctx, &controlv1.ListNodesRequest{Page: p})
	}, (*controlv1.ListNodesResponse).GetNodes)
}

func (s *Server) tasks(ctx context.Context, f *controlv1.Filter) ([]*controlv1.TaskView, error) {
	return readPages(func(p *controlv1.Page) (*controlv1.ListTasksResponse, error) {
		return s.api.ListTasks(ctx, &controlv1.ListTasksRequest{Filter: f, Page: p})
	}, (*controlv1.ListTasksResponse).GetTasks)
}

func (s *Server) services(ctx context.Context, f *controlv1.Filter) ([]*controlv1.ServiceView, error) {
	return readPages(func(p *controlv1.Page) (*controlv1.ListServicesResponse, error) {
		return s.api.ListServices(ctx, &controlv1.ListServicesRequest{Filter: f, Page: p})
	}, (*controlv1.ListServicesResponse).GetServices)
}

func (s *Server) networks(ctx context.Context) ([]*modelv1.Network, error) {
	return readPages(func(p *controlv1.Page) (*controlv1.ListNetworksResponse, error) {
		return s.api.ListNetworks(ctx, &controlv1.ListNetworksRequest{Page: p})
	}, (*controlv1.ListNetworksResponse).GetNetworks)
}

func (s *Server) secrets(ctx context.Context) ([]*modelv1.File, error) {
	return readPages(func(p *controlv1.Page) (*controlv1.ListSecretsResponse, error) {
		return s.api.ListSecrets(ctx, &controlv1.ListSecretsRequest{Page: p})
	}, (*controlv1.ListSecretsResponse).GetSecrets)
}

func (s *Server) configs(ctx context.Context) ([]*modelv1.File, error) {
	return readPages(func(p *controlv1.Page) (*controlv1.ListConfigsResponse, error) {
		return s.api.ListConfigs(ctx, &controlv1.ListConfigsRequest{Page: p})
	}, (*controlv1.ListConfigsResponse).GetConfigs)
}
