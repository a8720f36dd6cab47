package report

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// The lists name the fields with text that enter a support file, as "Message.field". A new field stays out until it is in a
// list, and a Mask also hides its values in messages.
var (
	// NameFields contain names, addresses and versions. They enter as they are.
	NameFields = strings.Fields(`GetClusterResponse.manager_addresses GetClusterResponse.witness ClusterSpec.name NetworkSettings.address_pools
		BackupStatus.saved_by BackupSchedule.login NodeFeatureLevel.hostname NodeFeatureLevel.version NodeSpec.name Node.joined_from NodeStatus.observed_address NodeStatus.twin_address
		NodeDescription.hostname NodeDescription.os NodeDescription.architecture NodeDescription.version NodeDescription.address NodeDescription.runtime
		NodeDescription.devices NodeDescription.routes NodeDescription.addresses NodeDescription.data_address ManagerStatus.address
		NodeDescription.subnets NodeDescription.floating_addresses FloatingAddress.address NodeDescription.input_firewall HostProblem.check
		ServiceSpec.name Schedule.cron Schedule.timezone ContainerSpec.image ContainerSpec.user ContainerSpec.groups ContainerSpec.stop_signal
		ContainerSpec.cap_add ContainerSpec.cap_drop DNSConfig.nameservers Ulimit.name Mount.target Mount.propagation Mount.volume_driver
		Device.source Device.target LogDriver.name Placement.spread Placement.platforms NetworkMembership.aliases FileReference.name NetworkSummary.name
		TaskView.service_name TaskView.node_name TaskView.image NetworkSpec.name Network.subnets
		ContainerSpec.csi_node ContainerSpec.csi_controller CSINode.driver CSINode.node_id ClusterVolumeSpec.name ClusterVolumeSpec.driver VolumeAccess.fs_type
		VolumeSecret.key VolumeSecret.name VolumeAttachment.driver_node_id ClusterVolumeView.state ClusterVolumeView.services VolumeHolder.node_name VolumeHolder.tasks
		InfoResponse.hostname InfoResponse.address InfoResponse.manager_addresses InfoResponse.version InfoResponse.runtime
		InfoResponse.unreachable_managers InfoResponse.state_dir InfoResponse.fips_module ExplainResponse.object Event.type Event.action Event.name`)
	// MessageFields contain messages, which can quote anything. They enter masked.
	MessageFields = strings.Fields(`BackupStatus.failure ExternalHealth.error Node.role_reason RenewalWait.reason NodeStatus.message NodeCondition.message
		NodeDescription.network_fault NodeDescription.promotion_fault NodeDescription.userns_fault HostProblem.message UnlockKeySave.fault
		Service.refusal UpdateStatus.message JobStatus.skipped_reason JobRun.message Placement.constraints FloatingAddress.constraints Mount.source
		CSINode.fault ClusterVolumeReport.fault ClusterVolume.fault ClusterVolumeView.obstacle ClusterVolumeView.next
		Task.reason TaskStatus.error InfoResponse.error Finding.cause Finding.evidence Finding.command Event.reason`)
)

// FieldName returns the name of a field as the lists have it.
func FieldName(f protoreflect.FieldDescriptor) string {
	return string(f.ContainingMessage().Name()) + "." + string(f.Name())
}

// Learn adds every text of the settings that does not enter a support file, because a message can quote it. It keeps their names.
func (m *Mask) Learn(settings ...proto.Message) {
	for _, s := range settings {
		s.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			m.learnField(f, v)
			return true
		})
	}
}

func (m *Mask) learnField(f protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch {
	case f.IsMap():
		v.Map().Range(func(key protoreflect.MapKey, v protoreflect.Value) bool {
			if !slices.Contains(stackLabels, key.String()) {
				m.learnValue(FieldName(f), v)
			}
			return true
		})
	case f.IsList():
		for i := range v.List().Len() {
			m.learnValue(FieldName(f), v.List().Get(i))
		}
	default:
		m.learnValue(FieldName(f), v)
	}
}

// stackLabels name the stack and the image of a service, which are public.
var stackLabels = []string{"com.docker.stack.namespace", "com.docker.stack.image"}

func (m *Mask) learnValue(field string, v protoreflect.Value) {
	switch v := v.Interface().(type) {
	case protoreflect.Message:
		m.Learn(v.Interface())
	case string:
		switch {
		case slices.Contains(NameFields, field):
			m.Keep(v)
		case field == "ContainerSpec.env":
			m.AddVariables(v)
		case !slices.Contains(MessageFields, field):
			m.Add(v)
		}
	}
}
