// Increments a counter 100 times. Each increment is applied once, even if a node fails meanwhile.
//
// docs/reference/grpc.md#connect-from-go shows how to generate the client and run this program.
package main

import (
	"context"
	_ "embed"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/v1"
)

const (
	attemptTimeout = 5 * time.Second
	totalTimeout   = 60 * time.Second
)

//go:embed service-config.json
var serviceConfig string

// adviceOf returns why a call failed, how long to wait before a retry, and whether a retry can help.
func adviceOf(err error) (reason string, delay time.Duration, canRetry bool) {
	// A status without details doesn't come from a node. The call may or may not have run.
	failure := status.Convert(err)
	reason, delay, canRetry = code.Code(failure.Code()).String(), 100*time.Millisecond, true
	for _, detail := range failure.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			reason, canRetry = detail.Reason, detail.Metadata["retry"] != "never"
		case *errdetails.RetryInfo:
			delay = time.Duration(detail.RetryDelay.Seconds)*time.Second + time.Duration(detail.RetryDelay.Nanos)
		}
	}
	return reason, delay, canRetry
}

// withRetries sends the same request until it succeeds. Use it only for reads, and for writes in a session.
func withRetries[Request, Response any](
	method func(context.Context, Request, ...grpc.CallOption) (Response, error),
	request Request,
) (Response, error) {
	end := time.Now().Add(totalTimeout)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		response, err := method(ctx, request)
		cancel()
		if err == nil {
			return response, nil
		}
		reason, delay, canRetry := adviceOf(err)
		if !canRetry || time.Now().After(end) {
			return response, err // If this was a retry, an earlier attempt may have been applied.
		}
		fmt.Fprintf(os.Stderr, "retrying after %s in %d ms\n", reason, delay.Milliseconds())
		time.Sleep(delay)
	}
}

// dial connects to a list of nodes. For a host name with several addresses, dial "dns:///HOST:PORT" instead.
func dial(endpoints string) (*grpc.ClientConn, error) {
	var state resolver.State
	for _, endpoint := range strings.Split(endpoints, ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	return grpc.Dial("nodes:///quorate",
		grpc.WithResolvers(nodes), grpc.WithInsecure(), grpc.WithDefaultServiceConfig(serviceConfig))
}

func main() {
	endpoints := os.Getenv("QUORATE_ENDPOINTS")
	if endpoints == "" {
		endpoints = "127.0.0.1:7600"
	}
	connection, err := dial(endpoints)
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()
	cache := quoratev1.NewCacheClient(connection)
	key := []byte("visits:go")

	// A program that runs for longer opens a new session every 5 minutes.
	session, err := withRetries(cache.OpenSession, &quoratev1.OpenSessionRequest{})
	if err != nil {
		log.Fatal(err)
	}
	for sequence := uint64(1); sequence <= 100; sequence++ {
		// The session and the sequence identify the write, so its shard recognizes a retry.
		header := &quoratev1.RequestHeader{
			Session:               session.Session,
			SessionGrantedMs:      session.GrantedMs,
			SessionRoutingVersion: session.RoutingVersion,
			Sequence:              sequence,
			LowestPending:         sequence,
		}
		if _, err := withRetries(cache.Increment, &quoratev1.IncrementRequest{Header: header, Key: key}); err != nil {
			log.Fatal(err)
		}
	}
	visits, err := withRetries(cache.Get, &quoratev1.GetRequest{Key: key})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s visits\n", visits.Value)
}
