package clustervolume

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// maxAnswer limits an answer of a plugin, in bytes. A larger one is a fault.
const maxAnswer = 128 << 10

// A plugin is one task of a controller plugin.
type plugin struct {
	cfg    *Config
	driver string
	task   *store.Task
	// mayCall returns an error if the call is not due any more, or if this manager does not lead.
	mayCall func(context.Context) error
	can     capabilities
	secrets map[string]string
}

// capabilities are the optional parts of CSI that a controller plugin has.
type capabilities struct {
	controller, topology      bool
	creates, attaches, grows  bool
	growsOnline, growsOffline bool
}

// errUnreachable means that a request or its answer was lost between this manager and the plugin.
var errUnreachable = errors.New("cannot reach the controller plugin")

// invoke calls one method. Only the driver's own refusal is an error with a gRPC status.
func (p *plugin) invoke(ctx context.Context, method string, request, response proto.Message) error {
	data, err := proto.Marshal(request)
	if err != nil {
		return fmt.Errorf("encode the request, whose secrets must be text: %w", err)
	}
	ctx, stop := context.WithTimeout(ctx, csicall.Timeout)
	defer stop()
	if err := p.mayCall(ctx); err != nil {
		return err
	}
	var answer dispatchv1.CallDriverResponse
	err = p.cfg.CallNode(ctx, p.task.Node, dispatchv1.StreamKind_STREAM_KIND_CALL_DRIVER,
		&dispatchv1.CallDriverRequest{Task: p.task.ID.Bytes(), Driver: p.driver, Method: method, Request: data}, &answer)
	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("%w: no answer within %s", errUnreachable, csicall.Timeout)
	case err != nil:
		return fmt.Errorf("%w: %s", errUnreachable, err.Error())
	}
	return decodeAnswer(&answer, response)
}

func decodeAnswer(answer *dispatchv1.CallDriverResponse, response proto.Message) error {
	switch size := proto.Size(answer); {
	case size > maxAnswer:
		return fmt.Errorf("the driver's answer has %d bytes, at most %d", size, maxAnswer)
	case answer.GetCode() != 0:
		return status.Error(codes.Code(answer.GetCode()), answer.GetMessage())
	}
	if err := proto.Unmarshal(answer.GetResponse(), response); err != nil {
		return fmt.Errorf("decode the driver's answer: %w", err)
	}
	return nil
}

// ask is invoke for a question about the plugin. Its error has no status, because it is no answer about a volume.
func (p *plugin) ask(ctx context.Context, method string, request, response proto.Message) error {
	err := p.invoke(ctx, method, request, response)
	if answer, refused := status.FromError(err); err != nil && refused {
		return fmt.Errorf("%s: %s: %s", path.Base(method), answer.Code(), answer.Message())
	}
	return err
}

// probe checks the name of the plugin, and returns its capabilities. It sends no secret.
func (p *plugin) probe(ctx context.Context) (can capabilities, err error) {
	var info csi.GetPluginInfoResponse
	if err := p.ask(ctx, csi.Identity_GetPluginInfo_FullMethodName, &csi.GetPluginInfoRequest{}, &info); err != nil {
		return can, err
	}
	if info.GetName() != p.driver {
		return can, fmt.Errorf("the plugin has the name %.70q, but its service has --csi-controller %s", info.GetName(), p.driver)
	}
	var general csi.GetPluginCapabilitiesResponse
	if err := p.ask(ctx, csi.Identity_GetPluginCapabilities_FullMethodName, &csi.GetPluginCapabilitiesRequest{}, &general); err != nil {
		return can, err
	}
	for _, c := range general.GetCapabilities() {
		service, growth := c.GetService().GetType(), c.GetVolumeExpansion().GetType()
		can.controller = can.controller || service == csi.PluginCapability_Service_CONTROLLER_SERVICE
		can.topology = can.topology || service == csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS
		can.growsOnline = can.growsOnline || growth == csi.PluginCapability_VolumeExpansion_ONLINE
		can.growsOffline = can.growsOffline || growth == csi.PluginCapability_VolumeExpansion_OFFLINE
	}
	var methods csi.ControllerGetCapabilitiesResponse
	if can.controller {
		err = p.ask(ctx, csi.Controller_ControllerGetCapabilities_FullMethodName, &csi.ControllerGetCapabilitiesRequest{}, &methods)
	}
	for _, c := range methods.GetCapabilities() {
		method := c.GetRpc().GetType()
		can.creates = can.creates || method == csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME
		can.attaches = can.attaches || method == csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME
		can.grows = can.grows || method == csi.ControllerServiceCapability_RPC_EXPAND_VOLUME
	}
	return can, err
}
