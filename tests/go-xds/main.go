// Command go-xds is the peer of `cargo xtask bench scale`: a delta ADS server on go-control-plane's SnapshotCache.
//
// Usage: go-xds ADDRESS
//
// Each line of standard input names a file with a DeltaDiscoveryResponse. Its resources are added to those that are
// served, or replace the ones of the same name, and a new snapshot is published. The program ends with its input.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// group is the key of the only snapshot.
const group = "all"

// oneGroup lets all streams share one snapshot, as the proxies of one client group do in Tidegate. A snapshot for each
// node would hash every resource once for each stream.
type oneGroup struct{}

func (oneGroup) ID(*core.Node) string { return group }

// resources holds the served messages by type URL and name.
type resources map[resource.Type]map[string]types.Resource

// load adds the resources in the file at path.
func (all resources) load(path string) error {
	encoded, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var update discovery.DeltaDiscoveryResponse
	if err := proto.Unmarshal(encoded, &update); err != nil {
		return err
	}
	for _, named := range update.Resources {
		message, err := named.Resource.UnmarshalNew()
		if err != nil {
			return fmt.Errorf("%s: %w", named.Name, err)
		}
		typeURL := named.Resource.TypeUrl
		if all[typeURL] == nil {
			all[typeURL] = map[string]types.Resource{}
		}
		all[typeURL][named.Name] = message
	}
	return nil
}

func (all resources) snapshot(version int) (*cache.Snapshot, error) {
	lists := map[resource.Type][]types.Resource{}
	for typeURL, byName := range all {
		for _, message := range byName {
			lists[typeURL] = append(lists[typeURL], message)
		}
	}
	return cache.NewSnapshot(strconv.Itoa(version), lists)
}

// publishUpdates publishes one snapshot for each line of standard input.
func publishUpdates(ctx context.Context, snapshots cache.SnapshotCache) error {
	all := resources{}
	lines := bufio.NewScanner(os.Stdin)
	for version := 1; lines.Scan(); version++ {
		if err := all.load(lines.Text()); err != nil {
			return err
		}
		snapshot, err := all.snapshot(version)
		if err != nil {
			return err
		}
		if err := snapshots.SetSnapshot(ctx, group, snapshot); err != nil {
			return err
		}
	}
	return lines.Err()
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go-xds ADDRESS")
	}
	listener, err := net.Listen("tcp", os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	snapshots := cache.NewSnapshotCache(true, oneGroup{}, nil)
	grpcServer := grpc.NewServer()
	discovery.RegisterAggregatedDiscoveryServiceServer(grpcServer, server.NewServer(ctx, snapshots, nil))
	go func() { log.Fatal(grpcServer.Serve(listener)) }()
	if err := publishUpdates(ctx, snapshots); err != nil {
		log.Fatal(err)
	}
}
