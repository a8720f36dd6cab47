package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// list prints each service with the numbers of its running and desired tasks.
func list(ctx context.Context, api controlv1.ControlClient, out io.Writer) error {
	page := &controlv1.Page{Size: 100}
	for {
		resp, err := api.ListServices(ctx, &controlv1.ListServicesRequest{Page: page})
		if err != nil {
			return err
		}
		for _, s := range resp.GetServices() {
			fmt.Fprintf(out, "%s %d/%d\n", s.GetService().GetSpec().GetName(), s.GetRunning(), s.GetDesired())
		}
		if page.After = resp.GetNextPage(); len(page.After) == 0 {
			return nil
		}
	}
}

// scale sets the replicas of a service, and does not wait for its tasks. After a conflict with another change, it
// starts again until ctx ends.
func scale(ctx context.Context, api controlv1.ControlClient, name string, replicas uint64) error {
	for {
		resp, err := api.GetService(ctx, &controlv1.GetServiceRequest{Ref: name})
		if err != nil {
			return err
		}
		service := resp.GetService().GetService()
		mode := service.GetSpec().GetReplicated()
		if mode == nil {
			return fmt.Errorf("scale service %s: its mode is not replicated", name)
		}
		mode.Replicas = replicas
		_, err = api.UpdateService(ctx, &controlv1.UpdateServiceRequest{
			RequestId: requestID(),
			Ref:       name,
			Version:   service.GetMeta().GetVersion(),
			Spec:      service.GetSpec(),
		})
		if status.Code(err) != codes.Aborted {
			return err
		}
	}
}

func requestID() []byte {
	id := make([]byte, 16)
	_, _ = rand.Read(id) // never returns an error
	return id
}
