// Package jsonl is the codec of segment files: JSON Lines with checksums, and their crash recovery.
//
//	{"ringkv":"segment","format":6,…,"crc":"…"}                                        Header
//	{"key":"a","version":"…","batch":[812,3,64],"head_crc":"…","value":"v","crc":"…"}  Line
//	{"sealed":true,"lines":281034,"max_version":"…","crc":"…"}                         Seal
//
// It encodes and decodes lines, and tells a torn write from corruption. It opens no files and
// doesn't know which line of a key is current.
//
// Start reading at Line.AppendTo and Decode. Reader iterates over a file, and Recovery checks the
// batches that it finds.
package jsonl
