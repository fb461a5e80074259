# Checks a tag and runs the tests, then makes the release and the images for amd64 and arm64, and attests and publishes them.
# After a full release, it publishes the manual on GitHub Pages.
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

  # This job follows `publish`, so it cannot block the release, and its artifact is not among the files that `publish` collects.
  book:
    needs: [tag, publish]
    if: needs.tag.outputs.prerelease == 'false'
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      pages: read
    outputs:
      has-pages: ${{ steps.site.outcome == 'success' }}
    steps:
      - uses: actions/checkout@v7
      # Fails if the repository has not enabled Pages. The manual is then skipped, and the workflow still succeeds.
      - id: site
        uses: actions/configure-pages@v6
        continue-on-error: true
      - if: steps.site.outcome == 'success'
        run: make book
        env:
          # The 404 page needs the site's path to find its styles and links.
          MDBOOK_OUTPUT__HTML__SITE_URL: ${{ steps.site.outputs.base_path }}/
      - if: steps.site.outcome == 'success'
        uses: actions/upload-pages-artifact@v5
        with:
          path: target/book/

  # A separate job, so that the build and its dependencies run without the right to deploy.
  pages:
    needs: book
    if: needs.book.outputs.has-pages == 'true'
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      # Pages verifies the deployment's origin with the identity of this workflow.
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    concurrency: pages
    steps:
      - id: deployment
        uses: actions/deploy-pages@v5
