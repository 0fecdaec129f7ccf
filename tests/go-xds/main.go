// Command go-xds is the peer of `cargo xtask bench scale`: a delta ADS server on go-control-plane.
//
// Each resource type has a LinearCache behind one MuxCache. A change is then encoded once for all streams, and costs
// nothing for the other types.
//
// Usage: go-xds ADDRESS
//
// Each line of standard input names a file with a DeltaDiscoveryResponse. Its resources are added to those that are
// served, or replace the ones of the same name. The program listens once it has the first file, and ends with its input.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"net"
	"os"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

var servedTypes = []resource.Type{resource.ClusterType, resource.EndpointType, resource.ListenerType, resource.RouteType}

// resources holds messages by type URL and name.
type resources map[resource.Type]map[string]types.Resource

// readResources returns the resources in the file at path.
func readResources(path string) (resources, error) {
	encoded, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var update discovery.DeltaDiscoveryResponse
	if err := proto.Unmarshal(encoded, &update); err != nil {
		return nil, err
	}
	all := resources{}
	for _, named := range update.Resources {
		message, err := named.Resource.UnmarshalNew()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", named.Name, err)
		}
		typeURL := named.Resource.TypeUrl
		if all[typeURL] == nil {
			all[typeURL] = map[string]types.Resource{}
		}
		all[typeURL][named.Name] = message
	}
	return all, nil
}

// caches holds one cache for each type URL. All streams share them, as the proxies of one client group do in Tidegate.
type caches map[resource.Type]*cache.LinearCache

// publish sends the resources in the file at path to their subscribers.
func (byType caches) publish(path string) error {
	changed, err := readResources(path)
	if err != nil {
		return err
	}
	for typeURL, byName := range changed {
		linear, isServed := byType[typeURL]
		if !isServed {
			return fmt.Errorf("%s is not served: add it to servedTypes", typeURL)
		}
		if err := linear.UpdateResources(byName, nil); err != nil {
			return err
		}
	}
	return nil
}

// serve answers ADS streams at address until the listener fails.
func (byType caches) serve(address string) error {
	mux := &cache.MuxCache{
		Classify:      (*cache.Request).GetTypeUrl,
		ClassifyDelta: (*cache.DeltaRequest).GetTypeUrl,
		Caches:        map[string]cache.Cache{},
	}
	for typeURL, linear := range byType {
		mux.Caches[typeURL] = linear
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	grpcServer := grpc.NewServer()
	discovery.RegisterAggregatedDiscoveryServiceServer(grpcServer, server.NewServer(context.Background(), mux, nil))
	return grpcServer.Serve(listener)
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go-xds ADDRESS")
	}
	byType := caches{}
	for _, typeURL := range servedTypes {
		byType[typeURL] = cache.NewLinearCache(typeURL)
	}
	lines := bufio.NewScanner(os.Stdin)
	for isFirst := true; lines.Scan(); isFirst = false {
		if err := byType.publish(lines.Text()); err != nil {
			log.Fatal(err)
		}
		// An empty cache would give an early subscriber an empty first response.
		if isFirst {
			go func() { log.Fatal(byType.serve(os.Args[1])) }()
		}
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}
