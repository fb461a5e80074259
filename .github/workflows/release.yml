# Checks a tag and runs the tests, then makes the release and the images for amd64 and arm64, and attests and publishes them.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write
  packages: write

jobs:
  tag:
    runs-on: ubuntu-24.04
    outputs:
      prerelease: ${{ steps.tag.outputs.prerelease }}
    steps:
      - uses: actions/checkout@v7
      - id: tag
        run: dev/scripts/release-tag.sh "$GITHUB_REF_NAME" >>"$GITHUB_OUTPUT"

  check:
    needs: tag
    permissions:
      contents: read
    uses: ./.github/workflows/check.yml

  build:
    needs: check
    strategy:
      matrix:
        include:
          - runner: ubuntu-24.04
            architecture: amd64
          - runner: ubuntu-24.04-arm
            architecture: arm64
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - run: make release
        env:
          MUSTER_REPOSITORY: ghcr.io/${{ github.repository }}
      - run: make image image-nginx
      - name: push the images of this architecture
        env:
          ARCHITECTURE: ${{ matrix.architecture }}
          TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME-$ARCHITECTURE
          echo "$TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          docker tag muster:latest "$image"
          docker push "$image"
          docker tag muster:nginx "$image-nginx"
          docker push "$image-nginx"
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: target/release-*/
          if-no-files-found: error

  publish:
    needs: [tag, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      # An attestation is signed with the identity of this workflow.
      id-token: write
      attestations: write
    env:
      PRERELEASE: ${{ needs.tag.outputs.prerelease }}
      # GitHub keeps attestations for a private repository only with its Enterprise plan.
      CAN_ATTEST: ${{ !github.event.repository.private || !!github.event.enterprise }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          path: built
      - name: collect the files of both architectures
        run: |
          mkdir release
          find built -type f ! -name SHA256SUMS -exec cp {} release/ \;
          (cd release && sha256sum -- * >SHA256SUMS)
      - if: env.CAN_ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-path: release/*
      - name: publish archives, packages and checksums
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          dev/scripts/release-tag.sh "$GITHUB_REF_NAME" --notes >notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes-file notes.md \
            --prerelease="$PRERELEASE" release/*
      - name: publish one name per image for both architectures
        id: images
        env:
          TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          echo "$TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          publish() { # publish <suffix> <tag of the newest full release>
            tags=(--tag "$image:$GITHUB_REF_NAME$1")
            [ "$PRERELEASE" = true ] || tags+=(--tag "$image:$2")
            docker buildx imagetools create "${tags[@]}" "$image:$GITHUB_REF_NAME-amd64$1" "$image:$GITHUB_REF_NAME-arm64$1"
            digest=$(docker buildx imagetools inspect "$image:$GITHUB_REF_NAME$1" --format '{{json .Manifest}}' | jq -er .digest)
            echo "digest$1=$digest" >>"$GITHUB_OUTPUT"
          }
          echo "name=$image" >>"$GITHUB_OUTPUT"
          publish '' latest
          publish -nginx nginx
      - if: env.CAN_ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.images.outputs.name }}
          subject-digest: ${{ steps.images.outputs.digest }}
      - if: env.CAN_ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.images.outputs.name }}
          subject-digest: ${{ steps.images.outputs.digest-nginx }}
