package server

import (
	"context"
	"fmt"
	"path/filepath"

	"ringkv/gateway/program/settings"
	"ringkv/hashring/placement"
	"ringkv/node/controller"
	"ringkv/node/highwater"
	"ringkv/node/store/disk"
)

// This file keeps a data directory from serving if it is behind its high-water mark: see package highwater.

// outdatedNote begins the text of copyName in such a directory.
const outdatedNote = "This directory is outdated: "

// keepMark returns an error if the data directory is behind its mark, and otherwise keeps the mark up to date. Call it
// before the replica starts, so that the last update comes after the replica's last write.
func (n *node) keepMark(ctx context.Context) error {
	if n.Consul == nil {
		return nil
	}
	n.marks = highwater.New(highwater.Options{
		ID: n.storage.id, Disk: n.storage.diskID, Marks: highwater.InConsul(n.Consul.Client, n.Service),
		MaxVersion: n.storage.MaxVersion, HasData: n.Node.HasData, Placement: n.servedPlacement,
		Left: n.controller.Left(), Log: n.Log,
	})
	if n.storage.dir == nil { // the memory engine has no mark of its own, since each start is a new disk
		return nil
	}
	if behind := n.marks.Check(ctx); behind != nil {
		n.noteOutdated(ctx, behind)
		return outdatedProblem(n.cfg, n.storage.id, behind.Error())
	}
	n.Go(func(ctx context.Context) error {
		if behind := n.marks.Run(ctx); behind != nil {
			n.Abort(outdatedProblem(n.cfg, n.storage.id, behind.Error())) // first, since the disk may be slow
			n.noteOutdated(ctx, behind)
		}
		return nil
	})
	return nil
}

// servedPlacement is highwater.Options.Placement. A double must not move the mark of its original as it stops, and the
// marks in the Consul of a displaced node are those of another cluster.
func (n *node) servedPlacement() *placement.Document {
	if view := n.Source.View(); view != nil && !n.Aborted() && n.Source.Displaced() == nil {
		return view.Document()
	}
	return nil
}

// noteOutdated marks the data directory. The mark in Consul wouldn't do: Consul may be out of reach at the next start,
// and a node that has served meanwhile may be past its mark.
func (n *node) noteOutdated(ctx context.Context, behind error) {
	if err := disk.WriteFile(n.storage.disk, copyName, fmt.Appendln(nil, outdatedNote+behind.Error())); err != nil {
		n.Log.Error("can't mark the data directory as outdated: the next start may not refuse it", "error", err)
	}
	n.marks.NoteRefusal(ctx)
}

// outdatedProblem returns the error for an outdated data directory. systemd restarts no node after a UsageError.
func outdatedProblem(cfg config, id, why string) error {
	return &settings.UsageError{Problem: fmt.Sprintf("-data %s is outdated: %s. It was restored from a snapshot, is "+
		"a clone, or its disk has lost writes. If other nodes have its keys, move its files away, start this node "+
		"again, and follow `ringkv status`. To serve this data all the same, which can lose acknowledged writes, run "+
		"`consul kv delete -http-addr=%s %s`, and delete %s",
		cfg.data, why, cfg.consulAddress, highwater.Key(cfg.Service, id), filepath.Join(cfg.data, copyName))}
}

// A markingOperator is an api.Operator that also deletes the marks of the nodes that it removes by force.
type markingOperator struct {
	*controller.Controller
	marks *highwater.Keeper
}

// Remove implements api.Operator.
func (o markingOperator) Remove(ctx context.Context, nodes []string, write bool) (*controller.Loss, error) {
	loss, err := o.Controller.Remove(ctx, nodes, write)
	if err == nil && loss.Written {
		o.marks.Forget(ctx, loss.Lost)
	}
	return loss, err
}
