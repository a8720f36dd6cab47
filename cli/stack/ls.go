package stack

import (
	"context"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{{Field: "Name", Header: "NAME"}, {Field: "Services", Header: "SERVICES"}, {Field: "Deployment", Header: "DEPLOYMENT"}},
	Default: []formatter.Cell{{Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Services}}"}},
	Quiet:   "Name",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "ls",
		Aliases:     []string{"list"},
		Usage:       "list the stacks",
		Description: "The column DEPLOYMENT has the state of the newest deployment of each stack. It appears only if one of them is running or has not succeeded.",
		Flags:       append(formatter.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			found, err := listServices(ctx, api, &controlv1.Filter{Labels: []string{clusterspec.StackLabel}})
			if err != nil {
				return err
			}
			newest, err := newestDeployments(ctx, api)
			if err != nil {
				return err
			}
			shown := table
			all, allSucceeded := rows(found, newest)
			if !allSucceeded {
				shown.Default = append(slices.Clone(table.Default), formatter.Cell{Text: "{{.Deployment}}"})
			}
			return shown.Print(s.Out, formatter.OptionsFrom(s, c), all)
		}),
	}
}

// newestDeployments returns the newest deployment of each stack, by the name of the stack. It returns none if the manager has version
// 0.4, or if the user has the role discovery.
func newestDeployments(ctx context.Context, api *conn.Conn) (map[string]*controlv1.DeploymentView, error) {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.ListDeployments, &controlv1.ListDeploymentsRequest{})
	if err != nil && !errdefs.IsNotImplemented(err) && !errdefs.IsPermissionDenied(err) {
		return nil, err
	}
	newest := map[string]*controlv1.DeploymentView{}
	for _, d := range resp.GetDeployments() {
		newest[d.GetStack()] = d
	}
	return newest, nil
}

// rows returns a row for each stack, and whether the newest deployment of each one has succeeded.
func rows(services []*controlv1.ServiceView, newest map[string]*controlv1.DeploymentView) (out []formatter.Row, allSucceeded bool) {
	count := make(map[string]int)
	for name, d := range newest {
		if formatter.ShowsEmptyStack(d) {
			count[name] = 0
		}
	}
	for _, v := range services {
		count[v.GetService().GetSpec().GetLabels()[clusterspec.StackLabel]]++
	}
	allSucceeded = true
	for _, name := range slices.SortedFunc(maps.Keys(count), natural.Compare) {
		state := ""
		if d := newest[name]; d != nil {
			state = formatter.DeploymentState(d)
			allSucceeded = allSucceeded && d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_SUCCEEDED
		}
		out = append(out, formatter.Row{"Name": name, "Services": count[name], "Deployment": state})
	}
	return out, allSucceeded
}
