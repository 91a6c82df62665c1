// The smallest client of a queue. Copy this file, and generate the stubs of service_discovery.proto.
package main

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "client/quaestor/servicediscovery"
)

// withSlot waits for a slot of the service, runs call with the member's address, and gives the slot back.
// Let call wait for the member's answer. If it gives up, a member without load reports gets a new process.
func withSlot(balancer *grpc.ClientConn, service string, maxWait time.Duration, call func(address string) error) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stream, err := pb.NewServiceDiscoveryGrpcClient(balancer).TakeSlots(ctx)
	if err != nil {
		return err
	}
	ended := make(chan pb.SlotRequest_End, 1)
	go func() { // A stream may have only one sender. If Send fails, Recv returns the reason.
		request := &pb.SlotRequest{ServiceName: service, Call: 1}
		for stream.Send(request) == nil && request.End == pb.SlotRequest_NONE {
			select {
			case <-time.After(time.Second):
				request = &pb.SlotRequest{} // A ping. After 3 silent seconds, the call would lose its place or slot.
			case end := <-ended:
				request = &pb.SlotRequest{Call: 1, End: end}
			}
		}
		stream.CloseSend()
	}()
	slot, limit := &pb.SlotResponse{}, time.AfterFunc(maxWait, cancel)
	for slot.Address == "" {
		if slot, err = stream.Recv(); err != nil {
			return err
		} else if slot.Refusal != "" {
			return status.Error(codes.ResourceExhausted, slot.Refusal)
		}
	}
	if !limit.Stop() {
		return context.DeadlineExceeded
	}
	err = call(slot.Address)
	ended <- nameEnd(err)
	for stream.RecvMsg(slot) == nil { // The balancer ends the stream when it has read how the call ended.
	}
	return err
}

func nameEnd(err error) pb.SlotRequest_End {
	switch status.Code(err) {
	case codes.Canceled, codes.DeadlineExceeded:
		return pb.SlotRequest_ABANDONED
	case codes.Unknown, codes.ResourceExhausted, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss:
		return pb.SlotRequest_FAILED
	}
	return pb.SlotRequest_ANSWERED
}
