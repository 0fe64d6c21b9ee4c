//go:build integration

package containers

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"

	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
)

// mounts returns a Docker volume for each claim of a pod, which outlasts the pod's containers, and a new directory for
// each other volume.
func (n namespace) mounts(p pod) (claims []testcontainers.ContainerMount, binds []string) {
	paths := map[string]string{}
	for _, mount := range p.Containers[0].Mounts {
		paths[mount.Name] = mount.Path
	}
	mountClaim := func(claim, path string) {
		volume := n.claimPrefix + "-" + claim
		n.prepareClaim(volume, p.Security.Group)
		claims = append(claims, testcontainers.VolumeMount(volume, testcontainers.ContainerMountTarget(path)))
	}
	for _, template := range p.owner.Spec.Claims {
		mountClaim(template.Metadata.Name+"-"+p.name, paths[template.Metadata.Name])
	}
	for _, volume := range p.Volumes {
		if volume.Claim.Name != "" {
			mountClaim(volume.Claim.Name, paths[volume.Name])
			continue
		}
		dir, secret := n.t.TempDir(), n.secrets[volume.Secret.Name]
		for _, item := range volume.Secret.Items {
			value, exists := secret[item.Key]
			if exists {
				writeFile(n.t, filepath.Join(dir, item.Path), value)
			} else if !volume.Secret.Optional {
				n.t.Fatalf("%s needs the key %s in the Secret %s", p.name, item.Key, volume.Secret.Name)
			}
		}
		n.shareWithContainers(dir)
		binds = append(binds, dir+":"+paths[volume.Name])
	}
	return claims, binds
}

// prepareClaim makes a volume look like an ext4 file system that the kubelet has given to fsGroup. Docker would give an
// empty volume to the image's user.
func (n namespace) prepareClaim(volume, fsGroup string) {
	gid, err := strconv.Atoi(fsGroup)
	n.must("read the pod's fsGroup", err)
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	n.must("write an archive", errors.Join(
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "claim/", Gid: gid, Mode: 0o2775}),
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "claim/lost+found/", Gid: gid, Mode: 0o2770}),
		w.Close()))
	// Docker writes to a volume only through a container, which needn't run.
	ctr, err := testcontainers.Run(n.t.Context(), n.images["cli"], testcontainers.WithNoStart(),
		testcontainers.WithMounts(testcontainers.VolumeMount(volume, "/claim")))
	testcontainers.CleanupContainer(n.t, ctr)
	n.must("mount "+volume, err)
	_, err = n.docker.CopyToContainer(n.t.Context(), ctr.GetContainerID(),
		client.CopyToContainerOptions{DestinationPath: "/", Content: &archive})
	n.must("prepare "+volume, err)
}

// shareWithContainers lets any user of a container read the files of a directory, and add files to it.
func (n namespace) shareWithContainers(dir string) {
	n.must("share a directory", os.Chmod(dir, 0o777))
	files, err := os.ReadDir(dir)
	n.must("list a directory", err)
	for _, file := range files {
		n.must("share a file", os.Chmod(filepath.Join(dir, file.Name()), 0o644))
	}
}
