// Makes unary calls to Quorate with grpc-go, the library that etcd's client uses. The two requests are
// simple enough to encode by hand, so the benchmark doesn't need a protobuf compiler.
package main

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
)

// The fields of GetRequest and SetRequest in proto/quorate/v1/cache.proto.
const (
	keyField   = 2
	valueField = 3
)

// quorateCall connects, and returns a function that makes one call in the given mode.
func quorateCall(address, mode, value string) func(key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	conn, err := grpc.DialContext(ctx, address, grpc.WithInsecure(), grpc.WithBlock(),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(bytesCodec{})))
	if err != nil {
		panic(err)
	}
	return func(key string) error {
		request := appendField(nil, keyField, key)
		var response []byte
		if mode == "put" {
			return conn.Invoke(context.Background(), "/quorate.v1.Cache/Set", appendField(request, valueField, value), &response)
		}
		return conn.Invoke(context.Background(), "/quorate.v1.Cache/Get", request, &response)
	}
}

func appendField(message []byte, field protowire.Number, text string) []byte {
	return protowire.AppendString(protowire.AppendTag(message, field, protowire.BytesType), text)
}

// bytesCodec passes through messages that are already encoded.
type bytesCodec struct{}

func (bytesCodec) Name() string { return "proto" }

func (bytesCodec) Marshal(message interface{}) ([]byte, error) { return message.([]byte), nil }

func (bytesCodec) Unmarshal(data []byte, message interface{}) error {
	*message.(*[]byte) = append([]byte(nil), data...)
	return nil
}
